package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"outbox-relay/internal/support/async"
)

// pauseState is whether publishing stands still because a person said so. The active instance keeps it in the checkpoint, so that it outlives
// a restart and a takeover; what an instance is told while it is not active, it keeps for when it is.
type pauseState struct {
	mu        sync.Mutex
	since     time.Time     // zero while publishing goes on
	unsaved   bool          // told, and not in the checkpoint yet
	pumpWaits bool          // the pump waits: nothing is read, and the connection to the source is closed
	interrupt func()        // cancels the context from untilPause; nil without one
	changed   chan struct{} // closed at the next change
}

// errPaused interrupts reading.
var errPaused = errors.New("publishing is paused")

// update changes the state. mu is held by it.
func (p *pauseState) update(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
	if !p.since.IsZero() && p.interrupt != nil {
		p.interrupt()
		p.interrupt = nil
	}
	if p.changed != nil {
		close(p.changed)
		p.changed = nil
	}
}

// changedLocked is closed at the next change. mu is held.
func (p *pauseState) changedLocked() <-chan struct{} {
	if p.changed == nil {
		p.changed = make(chan struct{})
	}
	return p.changed
}

// pausedSince is since when; zero while publishing goes on.
func (p *pauseState) pausedSince() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.since
}

// setLoaded takes over what the checkpoint says, unless this instance was told otherwise since.
func (p *pauseState) setLoaded(since time.Time) {
	p.update(func() {
		if !p.unsaved {
			p.since = since
		}
	})
}

// setSaved notes what the checkpoint says now.
func (p *pauseState) setSaved(since time.Time) {
	p.update(func() { p.unsaved = p.unsaved && !since.Equal(p.since) })
}

// setInactive forgets what the checkpoint said, which the next active instance may change. What it does not say yet is kept.
func (p *pauseState) setInactive() {
	p.update(func() {
		if !p.unsaved {
			p.since = time.Time{}
		}
	})
}

// untilPause returns a context that ends with ctx, or with the cause errPaused at the next pause.
func (p *pauseState) untilPause(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	p.update(func() { p.interrupt = func() { cancel(errPaused) } })
	return ctx, func() {
		p.update(func() { p.interrupt = nil })
		cancel(nil)
	}
}

// waitForResume blocks until publishing goes on, or ctx ends.
func (p *pauseState) waitForResume(ctx context.Context) error {
	p.update(func() { p.pumpWaits = true })
	defer p.update(func() { p.pumpWaits = false })
	return p.waitUntil(ctx, func() bool { return p.since.IsZero() })
}

// waitUntil blocks until ok, which is called with mu held, or ctx ends.
func (p *pauseState) waitUntil(ctx context.Context, ok func() bool) error {
	for {
		p.mu.Lock()
		if ok() {
			p.mu.Unlock()
			return nil
		}
		changed := p.changedLocked()
		p.mu.Unlock()
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		}
	}
}

// Pause stops publishing until Resume, also over restarts and takeovers. It blocks until nothing more is read and the checkpoint says so, or until
// ctx ends. What was handed over before is still published; rows committed after Pause returned nil are not. The text says what was reached: an
// instance that is not active pauses as soon as it is. Safe for concurrent use.
func (r *Relay) Pause(ctx context.Context) (string, error) {
	r.pause.update(func() {
		if r.pause.since.IsZero() {
			r.pause.since = time.Now().UTC().Truncate(time.Millisecond)
			r.pause.unsaved = true
		}
	})
	if !r.active() {
		return "this instance is not active: it will pause if it takes over; the active one keeps publishing", nil
	}
	r.saveSoon()
	halted := r.Status().Halted != "" // nothing is read
	done := func() bool {
		return r.pause.since.IsZero() || (r.pause.pumpWaits || halted) && !r.pause.unsaved
	}
	if err := r.pause.waitUntil(ctx, done); err != nil {
		return "", r.pauseError("paused", "a transaction is still being published")
	}
	return "paused", nil
}

// Resume ends a pause. It blocks until that is in the checkpoint, or until ctx ends. It returns an error if the relay
// is halted, since publishing then does not continue. Safe for concurrent use.
func (r *Relay) Resume(ctx context.Context) (string, error) {
	active := r.active()
	r.pause.update(func() {
		if !r.pause.since.IsZero() {
			r.pause.since, r.pause.unsaved = time.Time{}, active
		}
	})
	r.saveSoon()
	unsaved := active && r.pause.waitUntil(ctx, func() bool { return !r.pause.unsaved }) != nil
	switch h, _ := r.halts.get(); {
	case h != nil:
		return "", fmt.Errorf("resume does not end a halt, and the relay is %w", h)
	case !active:
		return "this instance is not active: it has no pause of its own now, " +
			"but a pause stored in the checkpoint still applies if it takes over", nil
	case unsaved:
		return "", r.pauseError("resumed", "the save has not finished")
	}
	return "publishing resumed", nil
}

// active reports whether a session is running.
func (r *Relay) active() bool { return r.currentSession() != nil }

// saveSoon asks the session, if there is one, for a save before the interval is over.
func (r *Relay) saveSoon() {
	if s := r.currentSession(); s != nil {
		async.Notify(s.saver.requested)
	}
}

// pauseError says which part of a pause or resume did not finish in time.
func (r *Relay) pauseError(state, why string) error {
	s := r.Status()
	r.pause.mu.Lock()
	unsaved := r.pause.unsaved
	r.pause.mu.Unlock()
	if unsaved {
		return fmt.Errorf("%s, but that is not saved in the checkpoint yet, so a restart would forget it: %s",
			state, cmp.Or(s.Checkpoint.Error, why))
	}
	return fmt.Errorf("not %s yet: %s; it will be once that finishes", state, why)
}
