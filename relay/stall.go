package relay

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/sink"
	"outbox-relay/relay/hold"
)

// A topic is stalled when Kafka accepts no records for it, for example because the topic does not exist. Those records
// would fill the in-flight buffer of the sink (the Kafka publisher), and the pump would then stop for all topics. To
// prevent that, the relay "isolates" the topic: a holdingSink in front of the real sink moves the topic's records to
// the spool, and "releases" them to the real sink when the stall ends. The checkpoint stays before the oldest held row,
// so a crash loses nothing as long as MySQL keeps that row's binlog.
//
// This file defines stalls, through which the session uses all of this. The other stall*.go files have the details.

// stalls manages the stalled topics of one session: their held rows, their status and the operator's skips of topics.
// Every session has a stalls value, even if its sink cannot isolate topics. The methods then do little or nothing.
type stalls struct {
	opts            *Options
	log             *slog.Logger
	pause           *pauseState         // whether the operator has paused the relay
	tracker         *checkpoint.Tracker // counts the unacknowledged records of each transaction
	progress        *progress           // wraps the tracker, and wakes the pump when the tracker has room
	saved           *savedState         // describes the stored checkpoint
	poison          *poisonHandler      // applies the poison policy to released records
	binlogRetention *headroomWatch      // reports how long the source keeps its binlogs
	hooks           stallHooks

	// held counts the held records until Kafka acknowledges them. The tracker treats a held record as acknowledged and
	// advances past it, so a position that is safe to store must come from held.
	held *hold.Ledger
	// loadedStall describes the stall that was in progress when the loaded checkpoint was saved. It may be nil.
	loadedStall *checkpoint.Stalled
	skips       topicSkips                       // the skips of topics that this session applies
	skipRequest atomic.Pointer[topicSkipRequest] // a new skip, which the next session will apply
	purged      atomic.Pointer[gtid.Set]         // the transactions that the source has purged, as last queried

	// The marker or the poller sets these fields before the session runs. Each may be nil.
	failures               failedRowTracker      // the marker's list of rows to mark as failed
	snapshotWaitsForMarker func() bool           // reports whether a snapshot waits for its rows to be marked
	onRecordHeld           func(from, to uint64) // tells the poller a held record's old and new sequence number
	pendingRowCounts       func() map[string]int // counts, by stalled topic, the rows that the poller leaves pending

	// wrapSink sets these fields.
	sink        sink.Isolator    // reports the real sink's stalled topics; nil if that sink cannot do so
	holdingSink *holdingSink     // nil unless stalled topics are isolated
	encoder     *retryingEncoder // encodes values with their schema; nil without Options.Encoder
	exactlyOnce bool
}

// stallHooks are the functions of the session that stalls calls.
type stallHooks struct {
	acked        func(seqs []uint64)  // counts records as acknowledged
	poisoned     func(*poison.Poison) // halts the relay at a poison row
	recordLoss   func(loss.Loss)      // records a possible loss
	endSession   func(cause error)
	allowed      func() bool  // reports whether this instance may publish and save
	lastSave     func() error // saves the session's final checkpoint, and returns the error
	sourceStatus func() binlog.Status
}

// wrapSink returns the Sink that the pump must use. That is a holdingSink in front of sink if topics can be isolated,
// and otherwise sink itself. encoder may be nil.
func (s *stalls) wrapSink(out sink.Sink, encoder *retryingEncoder) sink.Sink {
	s.encoder = encoder
	_, s.exactlyOnce = out.(sink.Transactional)

	topics, ok := out.(isolatingSink)
	if !ok {
		return out
	}

	s.sink = topics.Isolator()
	s.skips.sink = s.sink

	// With exactly-once delivery, a Kafka transaction commits for all topics or for none, so no topic can be isolated.
	if s.opts.Isolation == nil || s.exactlyOnce {
		return out
	}

	s.holdingSink = newHoldingSink(s, out)
	if encoder != nil && s.opts.Isolation.Encoder != nil {
		// With a second encoder for held records, a record can also wait in the spool for an unavailable schema.
		encoder.holding = s.holdingSink
	}
	return s.holdingSink
}

// run starts the background work and waits for it: releasing held records, encoding held records whose schema was
// unavailable, and watching for purged binlogs. run blocks until ctx ends, or returns at once if none of this applies.
func (s *stalls) run(ctx context.Context) {
	var wg sync.WaitGroup
	if s.holdingSink != nil {
		wg.Go(func() { s.holdingSink.runReleaser(ctx) })
	}
	if s.encoder != nil && s.encoder.holding != nil {
		wg.Go(func() { s.holdingSink.runEncoder(ctx) })
	}
	if s.opts.Purged != nil {
		wg.Go(func() { s.watchPurges(ctx) })
	}
	wg.Wait()
}

// hasMarker reports whether the session has a marker, which marks or deletes published rows for after_publish.
func (s *stalls) hasMarker() bool { return s.snapshotWaitsForMarker != nil }

// close frees the spool. The session's goroutines must have ended.
func (s *stalls) close() {
	if s.holdingSink != nil {
		s.holdingSink.holder.Close()
	}
}

// shareSpool returns the binlog reader's hooks, changed so that the reader and the held rows share one limit on disk
// space. If a large transaction does not fit beside the held rows, the reader waits until their space is free.
func (s *stalls) shareSpool(hooks binlog.Hooks) binlog.Hooks {
	if h := s.holdingSink; h != nil {
		// The reader may start to read the binlog only while Allowed is true. Refused is true from the moment that a
		// transaction did not fit until the held rows use no more disk space.
		allowed := hooks.Allowed
		hooks.ReserveSpool = h.budget.Reserve
		hooks.Allowed = func() bool { return allowed() && !h.budget.Refused() }
	}
	return hooks
}

// recordHeld is called when s.held has begun to count a record. from is the record's sequence number in the tracker,
// and to is its new number in s.held. recordHeld acknowledges the record in the tracker, so that a long stall does not
// fill the tracker.
func (s *stalls) recordHeld(from, to uint64) {
	if s.onRecordHeld != nil {
		s.onRecordHeld(from, to)
	}
	s.progress.wakeIfAdvanced(s.tracker.Acked([]uint64{from}))
}

// ackHeldRecords takes the sequence numbers of records that Kafka has acknowledged. It accounts for the records that
// were held, and returns the other numbers, which the caller must pass to the tracker.
func (s *stalls) ackHeldRecords(seqs []uint64) []uint64 {
	if s.holdingSink == nil {
		return seqs
	}
	return s.holdingSink.ackHeldRecords(seqs)
}

// notePoisonHalt is called when the sink has halted a partition at the poison row p. It decides whether held records
// may still be released.
func (s *stalls) notePoisonHalt(p *poison.Poison) {
	if s.holdingSink == nil {
		return
	}

	// enter adds bits to the state, and never removes any. After otherTopicHalted, a drain does not wait for held records,
	// but releases continue, because a poison row in another topic does not affect their order. haltedAtPoison stops the
	// releases too. It applies if the poison row's topic has held rows, or if the sink has failed as a whole (p.Table is
	// then empty).
	s.holdingSink.releaseState.enter(otherTopicHalted)
	if p.Table == "" || s.held.Has(p.Topic) {
		s.holdingSink.releaseState.enter(haltedAtPoison)
	}
}

// drain waits until Kafka has acknowledged all records, including the held records. Unless waitForStalled is set, it
// returns an error instead of waiting for isolated topics.
func (s *stalls) drain(ctx context.Context, sink sink.Sink, waitForStalled bool) error {
	if s.holdingSink == nil {
		return sink.Drain(ctx)
	}
	return s.holdingSink.drain(ctx, waitForStalled)
}

// addWaitsToStats adds to stats the waits that the real sink cannot report: held records, unavailable schemas, and a
// stall from before this session. It is safe for concurrent use.
func (s *stalls) addWaitsToStats(stats *sink.Stats) {
	if s.holdingSink != nil {
		s.holdingSink.addWaitsToStats(stats)
	}
	if s.encoder != nil {
		s.encoder.addWaitToStats(stats)
	}
	s.addLoadedStallToStats(stats)
}
