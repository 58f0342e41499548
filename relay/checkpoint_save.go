package relay

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/resume"
	"outbox-relay/internal/status"
	"outbox-relay/internal/status/stored"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/relay/hold"
)

// A restart reads only what comes after the stored position, so that position must never be past a row that is still
// waiting for Kafka. The tracker's position does not guarantee this, because the tracker advances past the held rows of
// stalled topics. There are two safe sources of a position:
//   - saver.save asks the hold.Ledger, which stays before the oldest held row.
//   - With exactly-once delivery, nothing is held, and committer.cut stores the position together with the records.

// saver builds a session's checkpoints and stores them. With exactly-once delivery, the committer usually stores them
// instead, and calls only build and recordOutcome.
type saver struct {
	opts     *Options
	log      *slog.Logger
	metrics  *metrics
	pause    *pauseState
	history  *history
	activity *activity
	cluster  *clusterWatch
	retired  *retiredTables
	gaps     *openGaps
	origin   string
	rules    *rulehistory.Recorder // may be nil

	problems *stored.Session

	store      checkpoint.Store
	source     binlog.TransactionReader // nil during the session's first save
	progress   *progress
	partial    partialTransactions
	skips      *rowSkips
	topicSkips *topicSkips
	held       *hold.Ledger
	token      uint64
	saved      *savedState
	marking    markingState  // may be nil
	requested  chan struct{} // asks for a save before the interval is over
	trickle    trickle

	auditState func() json.RawMessage // may be nil

	// mu allows one save at a time, and guards the fields below. A committer does not lock mu, and serializes its calls
	// of build and recordOutcome with its commitSlot instead.
	mu         sync.Mutex
	dirty      bool            // save even if nothing has changed
	generation uint64          // of the stored position
	columns    json.RawMessage // as stored
	servers    json.RawMessage // as stored
	audit      json.RawMessage // as stored
	paused     time.Time       // as stored
	gapCount   int             // as stored
	lastWrite  time.Time       // when the last save succeeded
	failures   int             // the saves in a row that have failed
	uncertain  bool            // the last save failed or was canceled, and may have been stored
}

// markingState provides Checkpoint.Marking, the unfinished work of the marker.
type markingState interface {
	// Changed reports whether a checkpoint should be saved even if the position is the same.
	Changed() bool
	// State returns the value for a checkpoint at position. acked is as in saver.build.
	State(position *gtid.Set, acked func(seq uint64) bool) (json.RawMessage, error)
	// Stored tells the marker that the checkpoint of the last State is durable.
	Stored(position *gtid.Set)
}

// savedState describes the stored checkpoint. Only the saver changes it.
type savedState struct {
	mu     sync.Mutex // guards all fields
	set    *gtid.Set
	at     time.Time // when the store was last known to hold the position
	file   string
	pos    uint64
	server string // the UUID of the server that file and pos belong to
	last   *checkpoint.Last
	err    error // of the last save
}

const (
	// ownSaveInterval is how often a position is stored that only the relay's own saves have moved.
	ownSaveInterval = time.Hour
	// settleTimeout bounds how long an unresponsive store delays a stop when nothing needs saving.
	settleTimeout = 2 * time.Second

	msgRestoring = "the stored checkpoint has disappeared; restoring it from memory"
)

// save stores a checkpoint at the position before the oldest row that Kafka has not acknowledged, if anything has
// changed.
func (s *saver) save(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	// With the store on the source, each save is a transaction that the saved position cannot contain, so a restart
	// needs the binlog file of the last save. Such a transaction is normally not worth another save. A refresh saves
	// nevertheless, after a rotation and once an hour, so that the last save is in the newest file, which MySQL does
	// not purge.
	refresh := s.progress.refreshDue.Swap(false) || time.Since(s.lastWrite) >= ownSaveInterval
	server := ""
	if s.source != nil {
		server = s.source.Status().ServerUUID.String()
	}

	s.trickle.unsaved.Store(0)
	// The tracker advances past the held records of stalled topics, so the position must come from held.
	progress := s.held.Progress(server)
	p := progress.Position
	if refresh && !s.dirty {
		s.dirty = !s.saved.set.Equal(p.Set)
	}
	c, err := s.build(p, s.dirty, s.isAcked)
	if c == nil {
		return err
	}
	c.Stalled = progress.Stalled
	if p.Done {
		c.SourceUUID = progress.Server // the position may be older than a failover
	}

	s.opts.Points.hit(PointBeforeSave)
	err = s.store.Save(ctx, c)
	s.opts.Points.hit(PointAfterSave)
	return s.recordOutcome(ctx, p, c, err)
}

// build returns the checkpoint at p. Unless force is set, it returns nil if the stored checkpoint is up to date. acked
// reports whether a batch's records are in Kafka once the checkpoint is stored.
func (s *saver) build(
	p checkpoint.Position, force bool, acked func(seq uint64) bool,
) (_ *checkpoint.Checkpoint, err error) {
	s.activity.enter(phaseWorking)
	defer s.activity.enter(phaseWaiting)

	columns, servers, paused := s.columns, s.servers, s.pause.pausedSince()
	if s.source != nil {
		if columns, err = s.source.Columns(p.Set); err != nil {
			return nil, err
		}
		if servers, err = s.source.Servers(p.Set); err != nil {
			return nil, err
		}
	}

	// The order of the following reads matters. Each component records a possible loss before it advances its own
	// state. The losses are read last, so a checkpoint never has that new state without the loss.
	retired, gaps := s.retired.list(), s.gaps.list()
	topics := s.currentTopicState()
	cluster := s.cluster.check()
	// In binlog mode, the first row moves the position, and that save stores the cluster too. Polling has no position.
	clusterNeedsSave := s.opts.polls() && cluster != s.history.storedCluster()
	var audit json.RawMessage
	if s.auditState != nil {
		audit = s.auditState() // after p, so that it has the rows that were skipped before p
	}
	losses, storedLosses := s.history.losses.openAndStored()
	listed, problemsChanged := s.problems.NextCheckpoint(s.history.last.Load())

	topicsChanged := topics.ids != s.history.storedTopicState().ids // offsets alone are not worth a save
	gapClosed := len(gaps) != s.gapCount
	same := bytes.Equal(columns, s.columns) && bytes.Equal(servers, s.servers) && paused.Equal(s.paused) &&
		losses.Equal(storedLosses) && bytes.Equal(audit, s.audit)
	mustSave := force || s.uncertain || clusterNeedsSave || problemsChanged || topicsChanged || gapClosed ||
		s.rules.Changed()

	// If nothing has changed, the stored checkpoint counts as fresh without a write.
	if same && !mustSave && p.Generation == s.generation && !s.markingChanged() {
		s.saved.withLock(func() { s.saved.at, s.saved.err = time.Now(), nil })
		s.pause.setSaved(paused) // a resume may have undone a pause before its save
		s.history.losses.setSaved(losses)
		return nil, nil
	}

	c := &checkpoint.Checkpoint{
		Name: s.opts.Name, Tables: s.opts.Tables, FencingToken: s.token, Instance: s.opts.Instance, Time: time.Now(),
		GTIDSet: p.Set, Begun: s.partial.remainingAfter(p.Set), Skips: s.skips.remainingAfter(p),
		TopicSkips: s.topicSkips.remainingAfter(p),
		Columns:    columns, Servers: servers, Paused: paused, KafkaCluster: cluster, Audit: audit,
		BinlogFile: s.saved.file, BinlogPosition: s.saved.pos, SourceUUID: s.saved.server, Last: s.saved.last,
		Origin: s.origin, Retired: retired, TopicIDs: topics.ids, TopicOffsets: topics.offsets,
		OpenCodes: s.history.openCodes.list(), Gaps: gaps,
	}
	listed.Losses = losses
	stored.CopyProblems(listed, c)
	if p.Done { // this session has finished a transaction, so p has newer coordinates than the stored ones
		c.BinlogFile = p.BinlogFile
		c.BinlogPosition = p.BinlogPosition
		c.Last = nil
		c.SourceUUID = s.source.Status().ServerUUID.String()
		if p.Last.Number > 0 && p.LastCommitMicros > 0 {
			c.Last = &checkpoint.Last{GTID: p.Last.String(), CommitMicros: p.LastCommitMicros}
		}
	}

	c.RuleHistory = s.rules.State(c)
	// A finished snapshot is kept until the position reaches its end, so that a new session can count the overlap.
	finished := p.Snapshot != nil && !p.Snapshot.Reading()
	overlapUnread := finished && !p.Set.ContainsSet(p.Snapshot.Ended)
	if p.Snapshot.Reading() || overlapUnread {
		c.Snapshot = p.Snapshot
	}
	if s.marking != nil {
		if c.Marking, err = s.marking.State(p.Set, acked); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// touch makes the next save write the checkpoint even if only its time changes.
func (s *saver) touch() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dirty = true
}

func (s *saver) markingChanged() bool {
	return s.marking != nil && (s.uncertain || s.marking.Changed())
}

// isAcked reports whether Kafka has acknowledged all records of the tracker entry seq.
func (s *saver) isAcked(seq uint64) bool {
	// Ask the tracker first, because held counts a record before the tracker advances past it.
	_, inFlight := s.progress.tracker.Lookup(seq)
	return !inFlight && s.held.Passed(seq)
}

// recordOutcome records the result err of saving c, and returns err. c must not change afterwards.
func (s *saver) recordOutcome(ctx context.Context, p checkpoint.Position, c *checkpoint.Checkpoint, err error) error {
	s.uncertain = err != nil
	if err != nil && errors.Is(ctx.Err(), context.Canceled) {
		return err // the session is ending, which says nothing about the store
	}
	if err != nil {
		s.failures++
		if s.failures == 1 && s.source != nil { // the loader reports a failed first save
			s.log.Warn("cannot save the checkpoint; retrying", "err", status.Sentence(err))
		}
		s.saved.withLock(func() { s.saved.err = err })
		s.metrics.saveFailures.Inc()
		return err
	}
	if s.failures > 0 {
		s.log.Info("checkpoint saved again", "failures", s.failures)
	}

	s.dirty = false
	s.failures = 0
	s.lastWrite = time.Now()
	s.generation = p.Generation
	s.columns = c.Columns
	s.servers = c.Servers
	s.paused = c.Paused
	s.audit = c.Audit
	s.gapCount = len(c.Gaps)
	s.trickle.bytes = len(c.Columns) + len(c.Marking) + len(c.Audit)

	s.history.last.Store(c) // before the audit can pass the position
	s.saved.withLock(func() {
		s.saved.set = p.Set
		s.saved.at = s.lastWrite
		s.saved.last = c.Last
		s.saved.err = nil
		s.saved.file = c.BinlogFile
		s.saved.pos = c.BinlogPosition
		s.saved.server = c.SourceUUID
	})

	// Only now may the marker mark or delete the rows before the position.
	if s.marking != nil {
		s.marking.Stored(p.Set)
	}
	s.cluster.noteSaved(c)
	s.history.losses.setSaved(c.Losses)
	s.pause.setSaved(c.Paused)
	s.metrics.saves.Inc()
	return nil
}

// verifyToken loads the checkpoint and returns errTakenOver if another instance has saved it. If it is missing or older
// than this session, the next save replaces it. The lease must be held.
func (s *saver) verifyToken(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	c, err := s.store.Load(ctx)
	switch {
	case errors.Is(err, checkpoint.ErrNotFound):
		s.log.Warn(msgRestoring, "position", s.saved.set.String())
		s.dirty = true
	case err != nil:
		s.saved.withLock(func() { s.saved.err = err })
		return err
	case savedByOther(c, s.token, s.opts.Instance):
		return errTakenOver
	case c.FencingToken < s.token:
		s.dirty = true
	}
	return nil
}

// savedByOther reports whether another instance saved c after this one chose its token.
func savedByOther(c *checkpoint.Checkpoint, token uint64, instance string) bool {
	choseSameToken := c.FencingToken == token && c.Instance != instance
	return c.FencingToken > token || choseSameToken
}

// nextToken returns the fencing token of a session that continues from c.
func nextToken(c *checkpoint.Checkpoint) uint64 { return c.FencingToken + 1 }

// saveBeforeStop prepares the store for the next start, after a clean stop with an empty tracker. It stores the changes
// that were not worth a save of their own, and restores a checkpoint that was deleted while the relay was idle. The
// session's goroutines must have ended, because saveBeforeStop uses dirty without mu.
func (s *saver) saveBeforeStop() {
	ctx, cancel := context.WithTimeout(context.Background(), settleTimeout)
	defer cancel()
	err := s.verifyToken(ctx)
	s.dirty = s.dirty || s.markingChanged() || !s.saved.set.Equal(s.progress.tracker.Position().Set) ||
		s.cluster.check() != s.history.storedCluster() || s.currentTopicState() != s.history.storedTopicState()
	if last := s.history.last.Load(); last != nil { // while the relay runs, the open codes alone are not worth a save
		s.dirty = s.dirty || !slices.Equal(last.OpenCodes, s.history.openCodes.list())
	}

	if err == nil && s.dirty {
		ctx, cancel := context.WithTimeout(context.Background(), s.opts.DrainTimeout)
		defer cancel()
		err = s.save(ctx)
	}
	if err != nil {
		s.log.Warn("cannot verify the stored checkpoint before stopping",
			"position", s.saved.set.String(), "err", status.Sentence(err))
	}
}

// saveLosses adds the possible losses to the stored checkpoint, if the session has ended without saving them. That
// happens under exactly-once when the last Kafka transaction is aborted.
func (s *saver) saveLosses() {
	open, stored := s.history.losses.openAndStored()
	if open.Equal(stored) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.opts.DrainTimeout)
	defer cancel()
	c, err := s.store.Load(ctx)
	if err == nil && savedByOther(c, s.token, s.opts.Instance) {
		err = errTakenOver
	}
	if err == nil {
		c.Losses = open
		err = s.store.Save(ctx, c)
	}
	if err != nil {
		s.log.Warn("cannot store the possible losses before stopping; only this log has them", "err", status.Sentence(err))
		return
	}
	s.history.losses.setSaved(open)
}

// withLock calls f with mu held.
func (s *savedState) withLock(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// failure returns the error of the last save.
func (s *savedState) failure() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

func (s *savedState) status() status.Checkpoint {
	s.mu.Lock()
	defer s.mu.Unlock()
	return status.Checkpoint{
		GTIDSet: s.set.String(), BinlogFile: s.file, Position: s.pos, SavedAt: s.at, Error: status.Sentence(s.err),
	}
}

// place returns the stored binlog coordinates, for a new source.
func (s *savedState) place() binlog.Place {
	return resume.Place(&checkpoint.Checkpoint{
		SourceUUID: s.server, BinlogFile: s.file, BinlogPosition: s.pos, Last: s.last,
	})
}

const (
	// trickleRecords is how many published records make the next save due.
	trickleRecords = 20
	// trickleBytes raises that number for a large checkpoint, to one record for every trickleBytes of its size.
	trickleBytes = 250
	// trickleEnd is for how many intervals the position must stand still to end a trickle.
	trickleEnd = 3
)

// trickle recognizes a position that keeps moving while few records are published, as on a server that is busy with
// other tables. A save is then worth little, because a crash would cause few duplicates. saver.mu guards all but
// unsaved.
type trickle struct {
	unsaved       atomic.Int64 // records that were acknowledged since the last save began
	bytes         int          // of the last save, in the parts that grow with the number of tables
	generation    uint64       // of the position at the last interval
	idleIntervals int          // intervals for which it has not moved
}

// continues reports whether the trickle goes on. It must be called once per interval, with the position's generation.
func (t *trickle) continues(generation uint64) bool {
	t.idleIntervals++
	if generation != t.generation {
		t.generation = generation
		t.idleIntervals = 0
	}
	return t.idleIntervals < trickleEnd && t.unsaved.Load() < int64(max(trickleRecords, t.bytes/trickleBytes))
}

// mayPostpone reports whether this interval's save can be left out. See Timing.TrickleSaveInterval.
func (s *saver) mayPostpone() bool {
	if s.opts.TrickleSaveInterval == 0 {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	trickles := s.trickle.continues(s.progress.tracker.Position().Generation)
	losses, storedLosses := s.history.losses.openAndStored()
	urgent := s.dirty || s.failures > 0 || s.progress.refreshDue.Load() || !losses.Equal(storedLosses)
	return trickles && !urgent && time.Since(s.lastWrite)+s.opts.SaveInterval < s.opts.TrickleSaveInterval
}
