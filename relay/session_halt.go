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

// This file ends a session at a halt.

// halt publishes and saves everything before the cause. Then it returns h, or waits for a skip or a stop.
func (s *session) halt(ctx, work context.Context, h *HaltError) error {
	if err := s.commitBeforeKnownPoison(ctx, h); err != nil {
		return err
	}
	if h.Poison != nil {
		s.metrics.poison.WithLabelValues(h.Poison.Reason).Inc()
		if h.commitMicros == 0 && s.committer == nil {
			h.commitMicros = s.pump.commitTimeOf(h.Poison.GTID)
		}
	}
	if s.halts.pendingSkip() == nil {
		s.halts.set(h)
	}
	s.closeInputs()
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

	// Unless one transaction is the cause, the source may not have the waiting rows again.
	source, ok := errors.AsType[*binlog.SourceError](h.Source)
	waitForStalled := ok && !slices.Contains(dmlReasons, source.Reason)
	s.drain(ctx, waitForStalled)
	// Kafka may have refused an earlier row meanwhile. That one has to be settled first, or its key gets out of order.
	p := s.rejected.Load()
	if p != nil && p.GTID != "" && h.Poison != nil && h.Poison != p && s.halts.pendingSkip() == nil {
		s.metrics.poison.WithLabelValues(p.Reason).Inc()
		h = &HaltError{Poison: p, commitMicros: s.pump.commitTimeOf(p.GTID)}
		s.halts.set(h)
	}
	if !exits && s.awaitSkip(ctx) {
		if s.committer == nil && s.tracker.Position().Records == 0 && s.stalls.held.Passed(s.pump.from.seq) {
			s.halts.pendingSkip().published = s.pump.unfinished
		}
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

// commitBeforeKnownPoison commits the rows before known poison, and returns the restart if Kafka refuses one of them too. A halt
// that was shown meanwhile would get another id.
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
	for failures := 1; ctx.Err() == nil && (!s.allowed() || s.lastSave() != nil); failures++ {
		_ = backoff.Sleep(ctx, backoff.Delay(failures, minRetry, s.opts.SaveInterval))
	}
	return async.Wait(ctx, s.halts.skipRequested()) == nil
}

// readSoFar returns the transactions that this session has read, or the halted ones before it.
func (s *session) readSoFar() *gtid.Set {
	_, position := s.tracker.Mark()
	read := position.Set
	if s.readBeforeHalt != nil {
		read.AddSet(s.readBeforeHalt)
	}
	return read
}
