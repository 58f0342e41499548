package relay

import (
	"log/slog"
	"sync/atomic"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/sink"
	"outbox-relay/relay/hold"
)

// A topic is stalled when Kafka accepts no records for it, for example because the topic does not exist. Those records
// would fill the in-flight buffer of the sink (the Kafka publisher), and the pump would then stop for all topics. To
// prevent that, the relay "isolates" the topic: a hold.Sink in front of the real sink moves the topic's records to
// the spool, and "releases" them to the real sink when the stall ends. The checkpoint stays before the oldest held row,
// so a crash loses nothing as long as MySQL keeps that row's binlog.
//
// This file defines stalls, through which the session uses all of this. The other stall*.go files have the details.

// stalls manages the stalled topics of one session: their held rows, their status and the operator's skips of topics.
// Every session has a stalls value, even if its sink cannot isolate topics. The methods then do little or nothing.
type stalls struct {
	opts            *Options
	log             *slog.Logger
	tracker         *checkpoint.Tracker // counts the unacknowledged records of each transaction
	progress        *progress           // wraps the tracker, and wakes the pump when the tracker has room
	saved           *savedState         // describes the stored checkpoint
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

	// session.wrapSink sets these fields.
	sink        sink.Isolator    // reports the real sink's stalled topics; nil if that sink cannot do so
	holding     *hold.Sink       // nil unless stalled topics are isolated
	encoder     *retryingEncoder // encodes values with their schema; nil without Rules.Encoder
	exactlyOnce bool
}

// stallHooks are the functions of the session that stalls calls.
type stallHooks struct {
	recordLoss   func(loss.Loss) // records a possible loss
	allowed      func() bool     // reports whether this instance may publish and save
	lastSave     func() error    // saves the session's final checkpoint, and returns the error
	sourceStatus func() binlog.Status
}

// hasMarker reports whether the session has a marker, which marks or deletes published rows for after_publish.
func (s *stalls) hasMarker() bool { return s.snapshotWaitsForMarker != nil }

// close frees the spool. The session's goroutines must have ended.
func (s *stalls) close() {
	if s.holding != nil {
		s.holding.Close()
	}
}

// shareSpool returns the binlog reader's hooks, changed so that the reader and the held rows share one limit on disk
// space. If a large transaction does not fit beside the held rows, the reader waits until their space is free.
func (s *stalls) shareSpool(hooks binlog.Hooks) binlog.Hooks {
	if h := s.holding; h != nil {
		// The reader may start to read the binlog only while Allowed is true.
		allowed := hooks.Allowed
		hooks.ReserveSpool = h.ReserveSpool
		hooks.Allowed = func() bool { return allowed() && !h.ReaderWaits() }
	}
	return hooks
}

// addWaitsToStats adds to stats the waits that the real sink cannot report: held records, unavailable schemas, and a
// stall from before this session. It is safe for concurrent use.
func (s *stalls) addWaitsToStats(stats *sink.Stats) {
	if s.holding != nil {
		s.holding.AddWaitsToStats(stats)
	}
	if s.encoder != nil {
		s.encoder.addWaitToStats(stats)
	}
	s.addLoadedStallToStats(stats)
}
