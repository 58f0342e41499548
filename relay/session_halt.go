package relay

import (
	"context"
	"errors"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
)

// A halt must lose nothing that came before its cause, and the session may have the only copy of those records if MySQL
// has since purged their binlog. So a halted session does not end at once. It closes its inputs, drains the sink, saves
// the position, and only then waits for the operator.

// halt is the halted state of a session. It publishes and saves everything before the cause of h, and then waits for a
// skip, a stop or a takeover. If the relay exits at this halt, it returns h instead of waiting.
func (s *session) halt(ctx, work context.Context, h *HaltError) error {
	if err := s.commitBeforeKnownPoison(ctx, h); err != nil {
		return err
	}

	if h.Poison != nil {
		s.metrics.poison.WithLabelValues(h.Poison.Reason).Inc()
		// A skip stores the commit time, to recognize a reused GTID. If Kafka has rejected the row, the halt comes from
		// the sink, which does not know that time. With exactly-once delivery, a halt at a row comes from the pump.
		if h.commitMicros == 0 && s.committer == nil {
			h.commitMicros = s.pump.commitTimeOf(h.Poison.GTID)
		}
	}
	// A skip is already pending if the operator has skipped a halt that the input was retrying.
	if s.halts.pendingSkip() == nil {
		s.halts.set(h)
	}
	s.closeInputs()

	// A relay that exits gives the drain one timeout. Otherwise only a stop, a takeover or a restart ends the waits
	// below.
	exits := s.opts.exitsOn(h)
	if exits {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(work, s.opts.DrainTimeout)
		defer cancel()
	}
	ctx, interrupt := context.WithCancelCause(ctx)
	defer interrupt(nil)
	defer background(ctx, func(ctx context.Context) {
		select {
		case err := <-s.interrupted:
			interrupt(err)
		case <-ctx.Done():
		}
	})()

	// After an error of the source, a new session may be unable to read the held rows again, so wait for stalled topics
	// too. That is unnecessary if the error concerns only one transaction.
	source, ok := errors.AsType[*binlog.SourceError](h.Source)
	waitForStalled := ok && !slices.Contains(dmlReasons, source.Reason)
	s.drain(ctx, waitForStalled)

	// The sink may have rejected another row during the drain. That row was enqueued before the halted row, so the halt
	// moves there. Skipping the later row first could put their key out of order. The halt stays where it is if its
	// cause is not a row, or if the operator has already skipped it. A rejection without a GTID concerns no single row.
	p := s.rejected.Load()
	earlierRowRejected := p != nil && p.GTID != "" && p != h.Poison
	if earlierRowRejected && h.Poison != nil && s.halts.pendingSkip() == nil {
		s.metrics.poison.WithLabelValues(p.Reason).Inc()
		h = &HaltError{Poison: p, commitMicros: s.pump.commitTimeOf(p.GTID)}
		s.halts.set(h)
	}

	if !exits && s.awaitSkip(ctx) {
		// If every record is acknowledged, the next session need not repeat the first rows of the halted transaction.
		if s.committer == nil && s.tracker.Position().Records == 0 && s.stalls.held.Passed(s.pump.from.seq) {
			s.halts.pendingSkip().published = s.pump.unfinished
		}
		// The pump may have read far beyond a row that Kafka rejected. The next session must not count those rows twice.
		if h.Poison != nil && s.committer == nil {
			s.halts.pendingSkip().readBeforeHalt = s.readSoFar()
		}
		return &restart{cause: errSkipRequested}
	}

	if cause := context.Cause(ctx); errors.Is(cause, errTakenOver) || errors.As(cause, new(*restart)) {
		return cause
	}
	if exits {
		return errors.Join(h, s.lastSave())
	}
	return s.lastSave()
}

// commitBeforeKnownPoison commits the rows before a known poison row. If Kafka rejects one of those too, it returns the
// restart that moves the halt to that earlier row. It runs before the halt is shown, so that the operator does not see
// a problem whose id changes a moment later.
func (s *session) commitBeforeKnownPoison(ctx context.Context, h *HaltError) (interruption error) {
	if s.knownPoison == nil || h.Poison != s.knownPoison.poison {
		return nil
	}

	const patience = 5 * time.Second // a stall must not hide the halt
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	committed := make(chan struct{})
	defer background(ctx, func(ctx context.Context) {
		s.sink.Flush()
		if s.committer.commit(ctx) == nil {
			close(committed)
		}
	})()

	select {
	case interruption = <-s.interrupted:
	case <-committed:
	case <-ctx.Done():
	}
	return interruption
}

// awaitSkip saves the drained position and waits for a skip. It returns false if ctx ends first. The save must come
// first because the source may no longer have what was read since the previous one.
func (s *session) awaitSkip(ctx context.Context) bool {
	for failures := 1; ctx.Err() == nil; failures++ {
		if s.allowed() && s.lastSave() == nil {
			break
		}
		_ = backoff.Sleep(ctx, backoff.Delay(failures, minRetry, s.opts.SaveInterval))
	}
	return async.Wait(ctx, s.halts.skipRequested()) == nil
}

// readSoFar returns the transactions that this session and the halted sessions before it have read.
func (s *session) readSoFar() *gtid.Set {
	_, position := s.tracker.Mark()
	read := position.Set
	if s.readBeforeHalt != nil {
		read.AddSet(s.readBeforeHalt)
	}
	return read
}
