package relay

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/hold"
	"outbox-relay/internal/kafka/stall"
	"outbox-relay/internal/problem/loss"
)

// stalls owns a session's stalled topics: their waiting records, their status and their skips. Every session has one,
// even if its sink cannot isolate a topic.
type stalls struct {
	o               *Options
	log             *slog.Logger
	pausing         *pausing
	tracker         *checkpoint.Tracker
	progress        *progress
	saved           *savedState
	poison          *poisonHandler
	binlogRetention *headroomWatch
	hooks           stallHooks

	held        *hold.Ledger        // of the waiting records, which the tracker has passed
	loadedStall *checkpoint.Stalled // of the loaded checkpoint; may be nil
	skips       topicSkips
	skipRequest atomic.Pointer[topicSkipRequest] // a skip for the next session
	purged      atomic.Pointer[gtid.Set]         // by the source, as of the last refreshPurged

	// Marking and polling set these before the session runs. Each may be nil.
	failures               failedRowTracker
	snapshotWaitsForMarker func() bool           // reports whether a snapshot waits for its rows to be marked
	onRecordHeld           func(from, to uint64) // sees a record get a sequence number of held
	pendingRowCounts       func() map[string]int // rows of stalled topics that stay in their tables

	// Set by open.
	sink        stall.Sink       // nil unless the session's sink is isolating
	holdingSink *holdingSink     // nil unless stalled topics are isolated
	encoder     *retryingEncoder // nil without Options.Encoder
	exactlyOnce bool
}

// stallHooks connect stalls to their session.
type stallHooks struct {
	acked         func(seqs []uint64)
	poisoned      func(*Poison)
	recordLoss    func(loss.Loss)
	endSession    func(cause error)
	allowed       func() bool
	lastSaveError func() error
	sourceStatus  func() binlog.Status
}

// wrapSink returns the Sink for the pump: a holding in front of sink if topics can be isolated, and otherwise sink itself.
// encoder may be nil.
func (s *stalls) wrapSink(sink Sink, encoder *retryingEncoder) Sink {
	s.encoder = encoder
	_, s.exactlyOnce = sink.(Transactional)
	topics, ok := sink.(isolatingSink)
	if !ok {
		return sink
	}
	s.sink = topics.Isolator()
	s.skips.sink = s.sink
	if s.o.Isolation == nil || s.exactlyOnce {
		return sink
	}
	s.holdingSink = newHoldingSink(s, sink)
	if encoder != nil && s.o.Isolation.Encoder != nil {
		encoder.holding = s.holdingSink
	}
	return s.holdingSink
}

// run releases waiting records and follows the source's purges. It blocks until ctx ends, unless it has neither job.
func (s *stalls) run(ctx context.Context) {
	var wg sync.WaitGroup
	if s.holdingSink != nil {
		wg.Go(func() { s.holdingSink.runReleaser(ctx) })
	}
	if s.encoder != nil && s.encoder.holding != nil {
		wg.Go(func() { s.holdingSink.runEncoder(ctx) })
	}
	if s.o.Purged != nil {
		wg.Go(func() { s.watchPurges(ctx) })
	}
	wg.Wait()
}

// close frees the spool once the session's goroutines have ended.
func (s *stalls) close() {
	if s.holdingSink != nil {
		s.holdingSink.holder.Close()
	}
}

// shareSpool makes a source wait while stalled topics take the space that a transaction needs.
func (s *stalls) shareSpool(hooks SourceHooks) SourceHooks {
	if h := s.holdingSink; h != nil {
		allowed := hooks.Allowed
		hooks.ReserveSpool = h.budget.Reserve
		hooks.Allowed = func() bool { return allowed() && !h.budget.Refused() }
	}
	return hooks
}

// recordHeld lets the tracker pass a record that the ledger has taken over.
func (s *stalls) recordHeld(from, to uint64) {
	if s.onRecordHeld != nil {
		s.onRecordHeld(from, to)
	}
	s.progress.advanced(s.tracker.Acked([]uint64{from}))
}

// ackHeldRecords takes the acknowledgements of records that have waited, and returns those that belong to the tracker.
func (s *stalls) ackHeldRecords(seqs []uint64) []uint64 {
	if s.holdingSink == nil {
		return seqs
	}
	return s.holdingSink.ackHeldRecords(seqs)
}

// notePoisonHalt notes that a partition has halted at p.
func (s *stalls) notePoisonHalt(p *Poison) {
	if s.holdingSink == nil {
		return
	}
	s.holdingSink.releaseState.enter(otherTopicHalted)
	if p.Table == "" || s.held.Has(p.Topic) { // another topic's row stops no release
		s.holdingSink.releaseState.enter(haltedAtPoison)
	}
}

// drain is sink.Drain that includes the held records. Unless patient is set, it does not wait for isolated topics.
func (s *stalls) drain(ctx context.Context, sink Sink, waitForStalled bool) error {
	if s.holdingSink == nil {
		return sink.Drain(ctx)
	}
	return s.holdingSink.drain(ctx, waitForStalled)
}

// addWaitsToStats adds the waits that the sink does not know of to stats. Safe for concurrent use.
func (s *stalls) addWaitsToStats(stats *SinkStats) {
	if s.holdingSink != nil {
		s.holdingSink.addWaitsToStats(stats)
	}
	if s.encoder != nil {
		s.encoder.amend(stats)
	}
	s.addLoadedStallToStats(stats)
}
