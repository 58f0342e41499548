package inbox

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/kit/internal/delay"
	"outbox-relay/kit/internal/sqlutil"
	"outbox-relay/kit/internal/txn"
)

// idleTime is how long a partition must be silent before its worker looks for transaction markers.
const idleTime = 2 * time.Second

// worker delivers the records of one partition. Its methods fail only when it must give the partition up.
type worker struct {
	member
	db       *txn.Lease
	stage    int             // 0 for the original topics and n for the nth retry topic
	claimed  context.Context // ends with the session, or when the partition is revoked
	deadKeys deadKeys        // nil unless keys are parked
}

func (c member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	ctx := session.Context()
	w := worker{member: c, db: &txn.Lease{DB: c.config.DB}, claimed: c.watchClaim(ctx, claim)}
	w.stage = 1 + slices.IndexFunc(c.config.RetryTopics, func(r RetryTopic) bool { return r.Topic == claim.Topic() })
	log := c.log.With("topic", claim.Topic(), "partition", claim.Partition())
	if w.persist(log, "start the partition", func() error { return w.prepare(session, claim) }) != nil {
		return nil
	}
	for next := claim.InitialOffset(); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(idleTime):
			next = w.passMarkers(session, claim, next)
		case record, ok := <-claim.Messages():
			if !ok || w.deliver(ctx, record) != nil {
				return nil
			}
			session.MarkMessage(record, "")
			next = record.Offset + 1
		}
	}
}

// passMarkers moves the offset past the transaction markers and aborted records at next, and returns it. Otherwise
// they would look like lost events once Kafka has deleted them.
func (c member) passMarkers(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim, next int64) int64 {
	s := span{topic: claim.Topic(), partition: claim.Partition(), next: next, end: claim.HighWaterMarkOffset()}
	if next < 0 || next >= s.end || s.skipHidden(c.client) != nil { // after an error, the next call tries again
		return next
	}
	session.MarkOffset(s.topic, s.partition, s.next, "")
	return s.next
}

// watchClaim returns a context that ends when the claim is closed. A cooperative rebalance leaves the session running
// and closes the claim's channels. That of the records would show it only after all fetched records had been taken.
func (c member) watchClaim(ctx context.Context, claim sarama.ConsumerGroupClaim) context.Context {
	partition, ok := claim.(sarama.PartitionConsumer)
	if !ok {
		return ctx
	}
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		for err := range partition.Errors() { // sarama passes the others to the group's channel
			c.log.Warn("consumer group error", "error", err)
		}
	}()
	return ctx
}

func (w *worker) prepare(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) (err error) {
	if claim.InitialOffset() == sarama.OffsetOldest { // a new group, or sarama found its offset invalid
		spans, err := backlog(w.client, w.config.Name, claim.Topic(), claim.Partition())
		if err != nil {
			return err
		}
		if s := spans[0]; s.hasGap() {
			w.reportGap(s)
			// Report it once. Without the reset, marks below an offset that is past the end would be ignored too.
			session.MarkOffset(s.topic, s.partition, s.next, "")
			session.ResetOffset(s.topic, s.partition, s.next, "")
		}
	}
	if !w.config.parksKeys() {
		return nil
	}

	// A consumer whose handler never fails can run with only the table inbox_events, or with only INSERT on it.
	w.deadKeys, err = w.loadDeadKeys(w.claimed, claim.Topic())
	if sqlutil.IsUnavailable(err) && !w.config.ParkKeys {
		w.log.Warn("cannot read inbox_dead_letters, so no key is parked behind an earlier dead letter", "error", err)
		return nil
	}
	return err
}

// deliver returns nil once the record's offset may be committed.
func (w *worker) deliver(ctx context.Context, record *sarama.ConsumerMessage) error {
	if w.stage > 0 {
		original, f := w.unwrap(record)
		if f.Consumer != w.config.Name {
			return nil
		}
		limit := w.config.RetryTopics[w.stage-1].Delay
		if wait := min(limit, time.Until(time.UnixMilli(f.FailedAt).Add(limit))); wait > 0 {
			if err := delay.Sleep(w.claimed, wait); err != nil {
				return err
			}
		}
		record = original
	}
	m := w.message(record)
	if parked, err := w.parkIfBehind(ctx, m); parked || err != nil {
		return err
	}
	var reports reportLimit
	retries := retryLimit{attempts: w.config.Attempts}
	began := time.Now()
	for n := 1; ; n++ {
		a := w.attempt(ctx, w.db, m)
		if a.err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		age := max(time.Since(m.Timestamp), time.Since(began)) // the sender's clock may be ahead
		final := retries.exhaustedBy(a.err, age, a.requests.ResentAfter)
		if reports.allows(a.err, final) {
			w.report(ctx, m, a)
		}
		if final {
			return w.setAside(ctx, m, a.requests.Subject, a.err)
		}
		w.logFor(m).Warn("cannot apply the message; retrying", "error", a.err)
		if err := w.backOff(n); err != nil {
			return err
		}
	}
}

func (w *worker) parkIfBehind(ctx context.Context, m *Message) (parked bool, err error) {
	if !w.deadKeys.mayHold(m) || belongsToSaga(m) {
		return false, nil
	}
	log := w.logFor(m)
	err = w.persist(log, "park the message", func() (err error) {
		parked, err = w.park(ctx, m)
		return err
	})
	if parked && err == nil {
		log.Warn("message set aside", "outcome", Parked)
		w.observe(m, Parked, nil)
	}
	return parked, err
}

// setAside stores a failed message in the next retry topic or as a dead letter.
func (w *worker) setAside(ctx context.Context, m *Message, subject string, cause error) error {
	topic := w.config.DeadLetterTopic
	if w.stage < len(w.config.RetryTopics) && classOf(cause) != permanent {
		topic = w.config.RetryTopics[w.stage].Topic
	}
	var outcome Outcome
	log := w.logFor(m)
	err := w.persist(log, "store the failed message", func() (err error) {
		outcome, err = w.forward(ctx, w.producer, topic, m, subject, time.Now(), cause)
		return err
	})
	if err != nil {
		return err
	}
	if w.config.parksKeys() {
		w.deadKeys.add(m)
	}
	log.Warn("message set aside", "outcome", outcome, "error", cause)
	w.observe(m, outcome, cause)
	return nil
}

// persist repeats an operation that the partition cannot go on without.
func (w *worker) persist(log *slog.Logger, operation string, try func() error) error {
	for n := 1; ; n++ {
		err := try()
		if err == nil || w.claimed.Err() != nil {
			return err
		}
		log.Error("the partition is stalled; retrying", "operation", operation, "error", err)
		if err := w.backOff(n); err != nil {
			return err
		}
	}
}

func (w *worker) backOff(failures int) error {
	return delay.Sleep(w.claimed, delay.Backoff(failures, w.config.Backoff, 50*w.config.Backoff))
}
