package audit

import (
	"context"
	"time"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/support/backoff"
)

// These keep the wait for a tick well within the five minutes that the alerts allow.
const maxTickSlack, maxTickInterval = 15 * time.Second, 75 * time.Second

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

// nextTick returns when to look for the rows whose delay ends at due.
//
// Ticks are a delay and a slack apart, so a pass that begins within the slack after one is due before the next. With a
// delay of a minute, they are at 75 s, 150 s and so on. A pass that begins at 78 s looks at 150 s. One that begins at
// 95 s looks at 225 s, and is then in step with the others. A longer delay has further ticks in between.
func (g *Group) nextTick(due time.Time) time.Time {
	if due.Before(g.began) {
		return due
	}

	period := g.delay + min(g.delay/4, maxTickSlack)
	period /= 1 + (period-1)/maxTickInterval
	return due.Add(period - due.Sub(g.began)%period)
}

// fetchedSince returns nil if g is nil.
func (g *Group) fetchedSince(t time.Time) *kafkaread.Shared {
	if g == nil {
		return nil
	}
	return g.share.Since(t)
}

// delayEnd returns the end of the delay. A record counts only if Kafka still has it then.
func (p *pass) delayEnd() time.Time { return p.began.Add(p.opts.Delay) }

// awaitDelay waits until the pass may read Kafka.
func (p *pass) awaitDelay(ctx context.Context) error {
	g := p.opts.Group
	if g != nil {
		g.share.Expect(p.opts.Name, p.window.Topics())
	}

	err := backoff.Sleep(ctx, time.Until(p.delayEnd()))
	if err != nil || g == nil || !g.share.IsUseful() {
		return err
	}
	return backoff.Sleep(ctx, time.Until(g.nextTick(p.delayEnd())))
}
