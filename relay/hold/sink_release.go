package hold

import (
	"context"
	"errors"
	"sync"
	"time"

	"outbox-relay/internal/poison"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/support/async"
	"outbox-relay/router"
)

// To "release" a record is to move it from the front of its queue to the real sink. Two goroutines release records:
// runEncoder for queues with records that have yet to be encoded with their schema, and runReleaser for all other
// queues.

// queueSet selects the queues of runReleaser or those of runEncoder.
type queueSet uint8

const (
	releaserQueues queueSet = iota // the queues in which no record waits to be encoded with its schema
	encoderQueues                  // the other queues
)

// RunReleases moves the records of stalled topics to the spool, and releases them when their stall ends. It blocks
// until ctx ends.
func (h *Sink) RunReleases(ctx context.Context) {
	var wg sync.WaitGroup
	if h.opts.Encoder != nil {
		wg.Go(func() { h.runEncoder(ctx) })
	}
	h.runReleaser(ctx)
	wg.Wait()
}

// runReleaser moves the records of newly stalled partitions to the spool, and releases the records of partitions that
// have recovered. It blocks until ctx ends.
func (h *Sink) runReleaser(ctx context.Context) {
	tick := time.NewTicker(stallCheckInterval)
	defer tick.Stop()

	unflushed := 0 // the number of records released since the last Flush
	ticks := 0     // since the last Refresh
	idle := true
	for ctx.Err() == nil {
		// While nothing is stalled or held, sleep without the ticker.
		if idle {
			tick.Stop()
			select {
			case <-ctx.Done():
			case <-h.opts.Isolator.Stalling():
			case <-h.wakeReleaser:
			}
			tick.Reset(stallCheckInterval)
			idle = h.Refresh()
		}

		select {
		case <-ctx.Done():
		case <-tick.C:
			// If the buffer is full, the pump is waiting anyway, and a Refresh may make room for it.
			if ticks++; ticks > len(h.Report().Topics)/topicsPerCheckInterval || h.BufferFull() {
				idle, ticks = h.Refresh(), 0
			}
		case <-h.wakeReleaser:
		}

		released := h.releaseBatch()
		unflushed += released
		if released == releaseBatchSize {
			async.Notify(h.wakeReleaser) // more records may be ready, so do not wait for the next tick
		} else if unflushed > 0 {
			h.Flush()
			unflushed = 0
		}
	}
}

// Refresh brings the holder up to date with the sink's stalls, which moves stalled records from the sink to the
// spool. It then updates h.report, and wakes runEncoder, which has no timer of its own for retrying a schema. idle is
// true if nothing is stalled or held.
func (h *Sink) Refresh() (idle bool) {
	h.mu.Lock()
	h.holder.Tend(time.Now())
	report, idle := h.holder.Report(), h.holder.Idle()
	h.mu.Unlock()

	h.logChanges(h.report.Swap(report), report)
	async.Notify(h.wakeEncoder)
	return idle
}

// logChanges logs when spooling begins, ends or fails.
func (h *Sink) logChanges(before, now *Report) {
	switch log := h.opts.Logger; {
	case before.Spooled == 0 && now.Spooled > 0:
		log.Info("spooling the rows of stalled topics", "room_bytes", now.Room)
	case before.Spooled > 0 && len(now.Topics) == 0:
		log.Info("all spooled rows are released")
	}

	if before.Err == nil && now.Err != nil {
		h.opts.Logger.Warn("cannot spool the rows of stalled topics; all topics will wait once memory is full",
			"err", now.Err)
	}
}

// releaseBatch releases up to releaseBatchSize records that need no encoding, and returns their number.
func (h *Sink) releaseBatch() (released int) {
	h.mu.Lock()
	defer h.mu.Unlock()

	for ; released < releaseBatchSize; released++ {
		next := h.nextToReleaseLocked(releaserQueues)
		if next == nil || !h.releaseLocked(next, noPoison) {
			break
		}
	}
	return released
}

// runEncoder releases the queues that contain records which have yet to be encoded with their schema. Encoding may wait
// for the Schema Registry, and must not delay the other queues. runEncoder blocks until ctx ends.
func (h *Sink) runEncoder(ctx context.Context) {
	for async.Wait(ctx, h.wakeEncoder) == nil {
		for ctx.Err() == nil && h.encodeAndReleaseNext(ctx) {
			async.Notify(h.wakeEncoder)
		}
		h.Flush()
	}
}

// encodeAndReleaseNext releases one record for runEncoder, and first encodes the record if necessary. It returns true
// if the caller should try the next record, which includes the case that this record's schema is still unavailable.
func (h *Sink) encodeAndReleaseNext(ctx context.Context) (released bool) {
	h.mu.Lock()
	next := h.nextToReleaseLocked(encoderQueues)
	h.mu.Unlock()
	if next == nil {
		return false
	}

	// Encode without mu, so that a slow Schema Registry does not block the pump. Meanwhile the partition may stall, or
	// earlier records may return to the front of its queue. Holder.Release detects both, and then sends nothing.
	var err error
	if next.Unframed() { // some records in the encoder's queues are encoded already
		err = h.opts.Encoder.Encode(ctx, next.Record.Record)
	}
	// Any error other than a poison row is transient, such as a Schema Registry that does not respond.
	if sink.IsTransientEncodeError(err) {
		if ctx.Err() == nil {
			h.AwaitSchema(next.Record.Record, err)
		}
		return true // the schemas of other topics may be available
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if bad, ok := errors.AsType[*router.Poison](err); ok {
		return h.releaseLocked(next, poison.FromRouter(bad))
	}
	return h.releaseLocked(next, noPoison)
}

// AwaitSchema records that the schema for rec is unavailable. The records of its topic are then held, and the schema is
// requested again after a delay.
func (h *Sink) AwaitSchema(rec *router.Record, cause error) {
	h.mu.Lock()
	first := h.holder.AwaitSchema(rec, cause, time.Now())
	h.mu.Unlock()

	if first {
		h.opts.Logger.Warn("cannot get the schema of a record; retrying", "topic", rec.Topic, "err", cause)
	}
}

// AwaitsSchema reports whether a topic's records are waiting for its schema.
func (h *Sink) AwaitsSchema(topic string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.holder.AwaitsSchema(topic)
}

// nextToReleaseLocked returns a copy of a record that can be released, or nil. The record stays in its queue until
// releaseLocked succeeds. The result is also nil while too many bytes of released records are unacknowledged.
func (h *Sink) nextToReleaseLocked(queues queueSet) *Next {
	// Release nothing after a halt or a spool error has stopped the releases, or while the operator has paused the
	// relay.
	if h.releaseState.isStopped() || h.opts.Session.Paused() {
		return nil
	}

	next, err := h.holder.Next(queues == encoderQueues, time.Now())
	// The spool cannot be read. A new session reads the held rows from the source again.
	if err != nil {
		h.opts.Session.Restart(err)
	}
	return next
}

// releaseLocked passes a held record to the real sink without blocking. If the record is poison, it applies the poison
// policy, as the pump would. bad is the encoder's rejection of the record, or noPoison. The result is false if the
// sink is full or the policy halts the relay.
//
// Holder.Release removes the record from its queue only if the callback returns nil. If the partition has stalled
// again, or earlier records have returned to the queue, Holder.Release skips the callback. The result is then true
// although the record is still held.
func (h *Sink) releaseLocked(next *Next, bad *poison.Poison) bool {
	err := h.holder.Release(next, func(r Record) error {
		if r.Refusal != nil { // the record was already known to be poison when it was spooled
			bad = unmarshalPoison(r.Refusal)
		}

		// The loop repeats if the policy replaces the record with a dead letter, which the sink may reject too.
		rec := r.Record
		for {
			err := h.enqueueLocked(h.canceledCtx, rec, r.Seq, bad)
			rejected, ok := errors.AsType[*poison.Poison](err)
			if !ok {
				return err
			}

			// Judge returns a dead letter to send instead, or drop to discard the row, or neither to halt. Kafka will never
			// acknowledge a discarded row, so its number is acknowledged here.
			var drop bool
			rec, drop = h.opts.Hooks.Judge(rejected, rec)
			if drop {
				h.opts.Hooks.Acked([]uint64{r.Seq})
				return nil
			} else if rec == nil { // the policy is to halt
				h.releaseState.enter(haltedAtPoison)
				h.opts.Hooks.Poisoned(rejected)
				return errReleasedPoison
			}
			bad = noPoison // rec is the dead letter, which is published like a valid record
		}
	})
	return err == nil
}

// NotePoisonHalt is called when a partition has halted at the poison row p. It decides whether held records may still
// be released.
func (h *Sink) NotePoisonHalt(p *poison.Poison) {
	// enter adds bits to the state, and never removes any. After otherTopicHalted, a drain does not wait for held records,
	// but releases continue, because a poison row in another topic does not affect their order. haltedAtPoison stops the
	// releases too. It applies if the poison row's topic has held rows, or if the sink has failed as a whole (p.Table is
	// then empty).
	h.releaseState.enter(otherTopicHalted)
	if p.Table == "" || h.opts.Ledger.Has(p.Topic) {
		h.releaseState.enter(haltedAtPoison)
	}
}

// ReleasesStopped reports whether a halt or a spool error has stopped the releases for the rest of the session.
func (h *Sink) ReleasesStopped() bool { return h.releaseState.isStopped() }
