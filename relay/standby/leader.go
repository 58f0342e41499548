package standby

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/backoff"
)

// A takeover would skip rows if the standby did not have the leader's checkpoint, or had no rule for one of the
// leader's tables. This file watches for both while another instance is the leader.

// Store reads the checkpoint without locking or fencing.
type Store interface {
	// Peek returns the error that loading the checkpoint would. It blocks for the network.
	Peek(ctx context.Context) error
	// Tables returns the tables of the stored checkpoint, or nil if they need no comparison. It blocks for the network.
	Tables(ctx context.Context) ([]string, error)
	// LastSave returns who saved the checkpoint that the last probe has read, and when, or zero values.
	LastSave() (instance string, at time.Time)
}

// Fallback is what a takeover without the leader's checkpoint would do with the rows.
type Fallback uint8

const (
	// Continues means that the checkpoint does not matter, as in poll mode, where the progress is in the tables.
	Continues Fallback = iota
	// Repeats means that source.start reads the binlog again. A standby only warns of an empty store, and takes over.
	Repeats
	// Skips means that source.start could skip rows. A standby without a checkpoint is not ready, and halts at a takeover.
	Skips
)

// Memory is what a process has learned of other instances. It outlives a reload, and is safe for concurrent use.
type Memory struct {
	stoodBy        atomic.Bool
	sawOtherLeader atomic.Bool
	sawCheckpoint  atomic.Bool // the store had a checkpoint while this instance stood by
	storeUnshared  atomic.Bool // the leader saves elsewhere; known only with the Fallback Repeats
}

// StoodBy reports whether another instance was the leader and may have published, so that a missing checkpoint is no
// first start.
func (m *Memory) StoodBy() bool { return m.stoodBy.Load() }

// NoteOtherLeader records that the stored checkpoint may have been written by an instance with other rules.
func (m *Memory) NoteOtherLeader() { m.sawOtherLeader.Store(true) }

// SawOtherLeader reports whether NoteOtherLeader was called since the last NoteClaim.
func (m *Memory) SawOtherLeader() bool { return m.sawOtherLeader.Load() }

// NoteClaim records that this instance has claimed the checkpoint, and reports whether that was a takeover.
func (m *Memory) NoteClaim() (tookOver bool) { return m.sawOtherLeader.Swap(false) }

const (
	// firstSaveWait is how long a shared store may stay empty under another leader, as when a pair starts together.
	firstSaveWait = 10 * time.Second
	minPeekRetry  = 100 * time.Millisecond
)

// WatchLeader runs while another instance holds the lease. It records that a takeover would not be a first start, which
// would apply source.start and could skip rows. It also finds out whether that instance saves to this standby's store.
//
// The lease reports another instance only after it has waited for the lock. That wait outlasts the lock of a process
// that was just killed, so such a process is not mistaken for a leader.
func (m *Monitor) WatchLeader(ctx context.Context) {
	switch h := m.opts.Memory; {
	case m.opts.Relay.HasCheckpoint():
	case m.opts.WithoutCheckpoint == Skips:
		if !m.opts.SharedStore { // the leader's first save cannot be observed
			h.stoodBy.Store(true)
		}
		if m.awaitFirstSave(ctx, &h.stoodBy) {
			h.sawCheckpoint.Store(true)
			h.stoodBy.Store(true)
		}
	case m.opts.WithoutCheckpoint == Repeats && m.opts.SharedStore:
		m.awaitFirstSave(ctx, &h.storeUnshared)
		h.storeUnshared.Store(false)
	}
}

// awaitFirstSave reports whether the store gets a checkpoint before ctx ends. It sets overdue after firstSaveWait.
func (m *Monitor) awaitFirstSave(ctx context.Context, overdue *atomic.Bool) bool {
	emptySince := time.Now()
	for attempt := 1; ctx.Err() == nil; attempt++ {
		switch err := m.opts.Store.Peek(ctx); {
		case err == nil:
			return true
		case !errors.Is(err, checkpoint.ErrNotFound), !m.opts.Lease.State().Other:
			// Only the time in which the store is known to be empty, while another instance leads, counts.
			emptySince = time.Now()
		case time.Since(emptySince) > firstSaveWait:
			if !overdue.Swap(true) {
				m.opts.Logger.Warn("the active instance does not save to this standby's checkpoint store; see outbox-relay status")
			}
		}
		_ = backoff.Sleep(ctx, backoff.Delay(attempt, minPeekRetry, m.opts.Heartbeat))
	}
	return false
}

// lacksLeadersFile reports whether this instance stood by with a file store that has never had a checkpoint.
func (m *Monitor) lacksLeadersFile() bool {
	cause, _ := m.whyNoPosition()
	return cause == status.CauseCheckpoint && !m.opts.SharedStore
}

// canTakeOverSafely reports whether a takeover now would have a position that skips no rows.
func (m *Monitor) canTakeOverSafely(ctx context.Context) bool {
	return m.opts.WithoutCheckpoint != Skips || m.opts.Store.Peek(ctx) == nil
}

// whyNoPosition returns why a standby has no position to take over from, or empty strings if it has one.
func (m *Monitor) whyNoPosition() (status.Cause, string) {
	switch h := m.opts.Memory; {
	case m.opts.WithoutCheckpoint != Skips, h.sawCheckpoint.Load(), m.opts.Relay.HasCheckpoint():
		return "", ""
	case h.stoodBy.Load():
		return status.CauseCheckpoint, lacksCheckpoint + "; " + shareCheckpoint
	}
	return status.CauseStarting, "starting: looking for the active instance's checkpoint"
}

// WatchTables compares the checkpoint's tables with the rules while another instance is active, until ctx ends.
func (m *Monitor) WatchTables(ctx context.Context) {
	if m.opts.Store == nil {
		return
	}
	for wait := min(time.Second, m.opts.Heartbeat); backoff.Sleep(ctx, wait) == nil; {
		var unwatched []string
		if m.opts.Memory.sawOtherLeader.Load() && !m.opts.Relay.Active() {
			began := time.Now()
			tables, err := m.opts.Store.Tables(ctx)
			// Reading a long checkpoint topic is slow, so wait 20 times as long as the read took.
			wait = max(m.opts.Heartbeat, 20*time.Since(began))
			if err != nil {
				wait = min(wait, time.Minute)
				continue
			}
			unwatched = m.opts.Relay.Unwatched(tables)
		}

		m.mu.Lock()
		changed := !slices.Equal(unwatched, m.unwatched)
		m.unwatched = unwatched
		m.mu.Unlock()
		if changed && len(unwatched) > 0 {
			m.opts.Logger.Warn("the active instance watches tables that this standby's rules lack",
				"tables", strings.Join(unwatched, ", "))
		}
	}
}
