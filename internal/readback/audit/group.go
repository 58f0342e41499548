package audit

import (
	"context"
	"time"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/support/backoff"
)

// maxSlack keeps the wait for a tick well within what the alerts allow an audit.
const maxSlack = 15 * time.Second

// Group makes the audits of a process read Kafka at the same times, so that they can share the responses. They go by
// the clock, and not by each other.
type Group struct {
	share *kafkaread.Share
	began time.Time
	delay time.Duration
}

// NewGroup returns a Group for audits with one delay. It keeps the responses in dir.
func NewGroup(delay time.Duration, dir string) *Group {
	return &Group{share: kafkaread.NewShare(dir, delay), began: time.Now(), delay: delay}
}

// tick returns when to look for the rows whose delay ends at due.
//
// Ticks are a delay and a slack apart, so a pass that begins within the slack after one is due before the next. With a
// delay of a minute, they are at 75 s, 150 s and so on, and a pass waits at most 30 s for one. A pass that is due at
// 80 s takes the next half slack instead, at 82.5 s, like others that are as late. Its next pass is in step again.
func (g *Group) tick(due time.Time) time.Time {
	slack := min(g.delay/4, maxSlack)
	if slack < time.Millisecond || due.Before(g.began) {
		return due
	}

	period := g.delay + slack
	wait := period - due.Sub(g.began)%period
	if wait > 2*slack {
		wait %= slack / 2
	}
	return due.Add(wait)
}

// fetchedSince returns nil if g is nil.
func (g *Group) fetchedSince(t time.Time) *kafkaread.Shared {
	if g == nil {
		return nil
	}
	return g.share.Since(t)
}

// due returns the end of the delay. A record counts only if Kafka still has it then.
func (p *pass) due() time.Time { return p.began.Add(p.o.Delay) }

// awaitLook waits until the pass may read Kafka.
func (p *pass) awaitLook(ctx context.Context) error {
	at := p.due()
	if g := p.o.Group; g != nil {
		g.share.Expect(p.o.Name, p.window.Topics())
		at = g.tick(at)
	}
	return backoff.Sleep(ctx, time.Until(at))
}
