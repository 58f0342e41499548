package audit

import (
	"context"
	"time"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/support/backoff"
)

// One process can run several sources, each with its own audit. If they publish to the same topic, each audit would
// fetch the same records from Kafka. A Group lets them share the fetched records instead.
//
// A pass may use only records that were fetched after its audit.delay had ended. Sharing therefore works only if the
// passes read Kafka at about the same moment, so each pass waits for the Group's next "tick". The ticks come from the
// clock, so a source whose MySQL server hangs does not delay the others.

// maxTickSlack and maxTickInterval keep the wait for a tick well below five minutes, the extra lag that the alerts
// tolerate.
const maxTickSlack, maxTickInterval = 15 * time.Second, 75 * time.Second

// Group coordinates the audits of one process, so that they read Kafka at the same times and share the responses.
type Group struct {
	share *kafkaread.Share // the cache of Fetch responses
	began time.Time        // the time from which ticks are counted
	delay time.Duration    // audit.delay
}

// NewGroup returns a Group for audits that all have the given audit.delay. It caches the responses in dir.
func NewGroup(delay time.Duration, dir string) *Group {
	return &Group{share: kafkaread.NewShare(dir, delay), began: time.Now(), delay: delay}
}

// nextTick returns the first tick after due, which is the time at which the delay of a pass ends.
//
// The time between ticks is the delay plus some slack. A pass that starts within the slack after one tick is therefore
// ready for the next tick. With a delay of one minute, the ticks are at 75 s, 150 s, 225 s and so on. A pass that
// starts at 78 s reads Kafka at 150 s. A pass that starts at 95 s misses that tick and reads at 225 s, together with
// the other audits. With a longer delay, the time is divided evenly so that ticks are at most maxTickInterval apart.
func (g *Group) nextTick(due time.Time) time.Time {
	if due.Before(g.began) {
		return due
	}

	period := g.delay + min(g.delay/4, maxTickSlack)
	period /= 1 + (period-1)/maxTickInterval
	return due.Add(period - due.Sub(g.began)%period)
}

// fetchedSince returns a view of the shared responses that were requested after t. It returns nil if g is nil.
func (g *Group) fetchedSince(t time.Time) *kafkaread.Shared {
	if g == nil {
		return nil
	}
	return g.share.Since(t)
}

// delayEnd returns when audit.delay ends for this pass, counted from when the pass chose its rows. A row is delivered
// only if Kafka still has its record then.
func (p *pass) delayEnd() time.Time { return p.began.Add(p.opts.Delay) }

// awaitDelay waits until the pass may read Kafka. That is the end of its delay, or the following tick if at least two
// audits of the Group read the same topic.
func (p *pass) awaitDelay(ctx context.Context) error {
	// Register this audit as a reader of its rows' topics. IsUseful is true once two audits have registered for one topic.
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
