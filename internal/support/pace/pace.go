// Package pace makes background work yield to the rows that the relay is publishing.
//
// A row passes through the relay in a fraction of a millisecond, but only if a thread is free to notice it. While a
// goroutine computes without blocking, Go may have no thread waiting for the network, and looks for new data only every
// 10 ms. The kernel also lets a busy thread keep its core for milliseconds, while another thread waits for that core.
// Work that comes in bursts, such as a pass of the audit, therefore decides the latency of the slowest rows.
//
// A Pacer cuts such a burst into short slices, and sleeps between them. It does so only up to a deadline, so work that
// is too large for that pace is finished at full speed and cannot fall behind.
package pace

import (
	"context"
	"time"
)

const (
	// slice is how long the work runs at a time, and so how long it can delay a row.
	slice = 200 * time.Microsecond
	// pause is the sleep after each slice. Go's timers are no more precise than that on Linux.
	pause = time.Millisecond
)

// Pacer paces the work of one goroutine. The zero value and nil never pause.
type Pacer struct {
	deadline time.Time // zero once it has passed
	sliceEnd time.Time
}

// Until paces the work from now until the deadline, which replaces any earlier one.
func (p *Pacer) Until(deadline time.Time) {
	p.deadline, p.sliceEnd = deadline, time.Now().Add(slice)
}

// Active reports whether the work is being paced. Such work should also ask servers for small responses.
func (p *Pacer) Active() bool { return p != nil && time.Now().Before(p.deadline) }

// Step must be called after each small unit of work, such as a row. It blocks for a pause if the slice is used up.
func (p *Pacer) Step() {
	if p == nil || p.deadline.IsZero() {
		return
	}

	switch now := time.Now(); {
	case !now.Before(p.deadline):
		p.deadline = time.Time{}
	case !now.Before(p.sliceEnd):
		time.Sleep(pause)
		p.sliceEnd = time.Now().Add(slice)
	}
}

type contextKey struct{}

// NewContext returns a context whose work p paces. Code that the relay shares with commands finds its Pacer that way.
func NewContext(ctx context.Context, p *Pacer) context.Context {
	return context.WithValue(ctx, contextKey{}, p)
}

// FromContext returns the Pacer of a context, or nil if its work runs at full speed.
func FromContext(ctx context.Context) *Pacer {
	p, _ := ctx.Value(contextKey{}).(*Pacer)
	return p
}
