package afterpublish

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/trouble"
	"outbox-relay/router"
)

// Options configure marking and retention.
type Options struct {
	Rules    outbox.Rules
	Primary  primary.Finder
	RowLimit int64 // largest row that is read whole, in bytes
	// Routes say which columns a record is made from. With nil, a row is compared in all its columns.
	Routes *router.Options
	// OpenReader opens a second binlog reader. It completes options that have only the server, the tables, the start
	// and the policies. It is nil when polling, which marks its rows itself.
	OpenReader func(binlog.Options) (*binlog.Reader, error)
	Metrics    *Metrics
	Logger     *slog.Logger
	Grants     trouble.Grants // may be nil
	Audit      AuditProgress  // nil without the audit
	Topics     Topics         // nil for a command
	// Updated returns the rows that must not be deleted, because an UPDATE of them is not published. It may be nil.
	Updated func() rowlist.List
	// Earlier lets retention delete the rows of earlier rules. A session sets it with ReadHistory, if that is not nil.
	Earlier     []EarlierRules
	ReadHistory func(*checkpoint.Checkpoint) []EarlierRules
	// Evident returns what finds the failures of Marker.RecordReproducibleFailure again, given the skips of their time. It may be
	// nil. Fingerprint changes with everything else that they depend on.
	Evident     func([]checkpoint.TopicSkip) FailureClassifier
	Fingerprint string
	// CatchUps are those of the relay's reader, also the finished ones.
	CatchUps []binlog.CatchUp
	Renames  Renames // may be nil
	// Process returns the facts about the relay or the command, apart from the survey of Topics. Only deleting needs it.
	Process func() cleanup.ProcessFacts
	// Eras are the present rules and the earlier ones, newest first. Only Topics needs them.
	Eras []cleanup.RulePeriod
	// Sweep, if not nil, deletes the rows that a Marker leaves, until ctx ends. It gets Marker.Settled.
	Sweep func(ctx context.Context, o *Options, cleanedThrough func(binlog.TableName) time.Time)
}

// Marker marks or deletes the rows that one session of a relay publishes, and those that earlier ones left. Its
// methods are safe for concurrent use, and only Run and Drain block.
type Marker struct {
	o            *Options
	servers      json.RawMessage        // for binlog.Options
	skips        []checkpoint.TopicSkip // that the session applies
	delay        time.Duration          // see Rules.Delay
	deletePolicy *outbox.Policy         // of any table with the action Delete, or nil

	followerTask, snapshotTask, retryTask retryingTask

	wakeFollower chan struct{}
	wakeSnapshot chan struct{}
	wakeRetry    chan struct{}
	tableErrors  trouble.Tables // the errors of waiting
	draining     atomic.Bool    // someone waits for the follower, so it must not rest

	mu                 sync.Mutex
	progress           *markingProgress
	snapshot           snapshotRows
	failingTables      map[binlog.TableName]*failingTable
	login              *mysqlconn.Login // of the server that the relay reads; nil before it has connected
	cursor             *followerCursor  // nil while the binlog is not followed
	dirty              bool             // the ledger has changed since State
	oldestUnmarked     time.Time        // commit time of the oldest transaction that may have unmarked rows; zero if unknown
	lastAbandonWarning time.Time        // of abandoned rows

	missingSince map[binlog.TableName]time.Time // when tables with rows to mark were first found gone

	waitingAt   *waitingTransaction // nil unless the follower waits before a transaction
	binlogFile  string              // of the binlog, where it last waited; empty once its connection is closed
	doneThrough time.Time           // the follower is done with the commits before it
	caughtUpAt  time.Time           // when Settled first found the relay at the end of the binlog
}

// New continues from a loaded checkpoint. It does no I/O.
func New(o *Options, c *checkpoint.Checkpoint) (*Marker, error) {
	l, err := loadProgress(c, o.Rules.Selectors(), o.CatchUps...)
	if err != nil {
		return nil, err
	}
	m := &Marker{
		o: o, servers: c.Servers, skips: c.TopicSkips, delay: o.Rules.Delay(),
		progress: l, snapshot: snapshotRows{stored: l.SnapshotBatches.value},
		followerTask: retryingTask{o: o}, snapshotTask: retryingTask{o: o}, retryTask: retryingTask{o: o},
		wakeFollower: make(chan struct{}, 1), wakeSnapshot: make(chan struct{}, 1), wakeRetry: make(chan struct{}, 1),
		failingTables: map[binlog.TableName]*failingTable{}, missingSince: map[binlog.TableName]time.Time{},
	}
	if i := slices.IndexFunc(o.Rules, func(r outbox.Rule) bool { return r.Policy.Action == outbox.Delete }); i >= 0 {
		m.deletePolicy = &o.Rules[i].Policy
	}
	for _, s := range l.Segments {
		if s.loadUnlisted(o.Fingerprint) {
			m.reportAbandoned(reasonOverflow, "through", s.Published.String())
		}
	}
	l.openSegment().Unlisted.continueSkips(c)
	if len(l.Segments) > maxSegments {
		m.reportAbandoned(reasonOverflow, "through", l.Segments[0].Published.String())
		l.Segments = l.Segments[1:]
	}
	if first := l.Segments[0]; !first.isDoneAt(first.Marked) {
		m.oldestUnmarked = c.Time
	}
	return m, nil
}

// Run works, whenever allowed returns true, until ctx ends. It retries every error.
func (m *Marker) Run(ctx context.Context, allowed func() bool) {
	m.o.Metrics.marker.Store(m)
	defer m.o.Metrics.marker.Store(nil)
	var wg sync.WaitGroup
	wg.Go(func() { m.followerTask.run(ctx, allowed, m.runFollower) })
	wg.Go(func() { m.retryTask.run(ctx, allowed, m.retryFailingTables) })
	if m.o.Sweep != nil {
		wg.Go(func() {
			(&retryingTask{o: m.o}).run(ctx, allowed, func(ctx context.Context) error {
				m.o.Sweep(ctx, m.o, m.CleanedThrough)
				return nil
			})
		})
	}
	m.snapshotTask.run(ctx, allowed, m.markSnapshotRows)
	wg.Wait()
}

// Connected reports each new connection of the relay's reader, before its first row. gap is what the server has purged
// and the relay has not published.
func (m *Marker) Connected(login mysqlconn.Login, gap *gtid.Set) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.progress.openSegment()
	m.login, s.Excluded = &login, union(s.Excluded, gap)
	m.restartFollower()
}

// ForgetTransactions reports transactions that have left the position. Nothing may be in flight or being saved.
func (m *Marker) ForgetTransactions(lost *gtid.Set) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.restartFollower()
	m.progress.forget(lost)
}

// Read reports a transaction with outbox rows, before they are published.
func (m *Marker) Read(commitMicros int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.progress.openSegment()
	s.LatestCommit = max(s.LatestCommit, commitMicros)
	if m.oldestUnmarked.IsZero() {
		m.oldestUnmarked = time.UnixMicro(commitMicros)
	}
}

// RecordFailure reports a skipped or dead-lettered row, before it counts as acknowledged.
func (m *Marker) RecordFailure(position, reason, message string) {
	message = outbox.ErrorText(message, outbox.MaxErrorLength)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dirty = true
	if strings.HasPrefix(position, snapshotPrefix) {
		m.snapshot.recordFailure(position, message)
	} else if !m.progress.recordFailure(position, reason, message) {
		m.reportAbandoned(reasonOverflow, "position", position)
	}
}

// ForgetFailure forgets the failure of a row that is published again after a restart during a stall.
func (m *Marker) ForgetFailure(position string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if failed := &m.progress.openSegment().Failed; failed.value[position] != "" {
		delete(failed.value, position)
		failed.encoded = nil
	}
}

// ForgetFailuresIn is Retry for all rows of some transactions.
func (m *Marker) ForgetFailuresIn(transactions *gtid.Set) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.progress.openSegment().dropFailures(func(id gtid.GTID, _ int) bool { return transactions.Contains(id) })
}

// Changed reports whether a checkpoint should be saved even if the position is the same.
func (m *Marker) Changed() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.recordFollowerProgress(m.progress.openSegment().Published)
	return m.dirty
}

// State returns Checkpoint.Marking for a checkpoint at position. Fail must have been called for every row that the
// checkpoint passes. acked reports whether a snapshot batch is acknowledged.
func (m *Marker) State(position *gtid.Set, acked func(seq uint64) bool) (json.RawMessage, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.recordFollowerProgress(position)
	s := m.progress.openSegment()
	defer func(stored *gtid.Set) { s.Published = stored }(s.Published)
	s.Published, m.progress.SnapshotBatches, m.dirty = position, compressedJSON[[]*batch]{value: m.snapshot.batchesForCheckpoint(acked)}, false
	m.progress.Delayed = m.delay > 0 && !m.oldestUnmarked.IsZero()
	return json.Marshal(m.progress)
}

// Stored reports that the checkpoint of the last State is durable. Its rows may now be marked.
func (m *Marker) Stored(position *gtid.Set) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.progress.openSegment().Published = position
	m.snapshot.checkpointStored()
	async.Notify(m.wakeFollower)
	async.Notify(m.wakeSnapshot)
}

// HasFailureBacklog reports whether publishing should wait for marking to catch up, because failed rows are piling up. It never
// has to while marking fails, for any table, or waits for the audit. Nor does it under a delay, which keeps them.
func (m *Marker) HasFailureBacklog() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.delay != 0 || m.progress.countFailures() < maxFailures/2 {
		return false
	}
	markingWorks := m.followerTask.errAfter(1) == nil && len(m.failingTables) == 0
	return markingWorks && m.isBehind() && !m.isBlockedByGate()
}

// isBehind reports whether the stored checkpoint has binlog rows that the follower has yet to pass. mu must be held.
func (m *Marker) isBehind() bool {
	s := m.progress.openSegment()
	if m.nextSegment() != s {
		return true
	}
	isDone := s.isDoneAt(s.Marked) || m.cursor != nil && s.isDoneAt(m.cursor.done)
	return !isDone
}

// Drain waits until all rows of the stored checkpoint are marked. It leaves those that may not be deleted
// yet, and gives up if marking fails repeatedly, or is not allowed for a while.
func (m *Marker) Drain(ctx context.Context, allowed func() bool) error {
	m.draining.Store(true)
	defer m.draining.Store(false)

	const attempts, maxInactive = 3, 10 * time.Second
	for lastAllowed := time.Now(); ; {
		m.mu.Lock()
		done := len(m.snapshot.stored) == 0 && (m.login == nil || !m.isBehind() || m.isBlockedByGate())
		waiting := len(m.failingTables) > 0 && !isLeftToNextSession(m.retryTask.wait.get())
		m.mu.Unlock()
		if done && !waiting {
			return nil
		}
		if err := cmp.Or(m.followerTask.errAfter(attempts), m.snapshotTask.errAfter(attempts), m.retryTask.errAfter(attempts)); err != nil {
			return err
		}
		if err := m.tableErrors.Err(attempts); done && err != nil {
			return err
		}
		if allowed() {
			lastAllowed = time.Now()
		} else if time.Since(lastAllowed) > maxInactive {
			return errors.New("the relay is paused or has lost the leader lease")
		}
		if err := backoff.Sleep(ctx, 10*time.Millisecond); err != nil {
			return err
		}
	}
}

// Errors returns why the rows of the binlog, and those of a snapshot, cannot be marked at present.
// Problems has the errors of single tables.
func (m *Marker) Errors() (ofBinlog, ofSnapshot error) {
	return cmp.Or(m.followerTask.errAfter(1), m.retryTask.errAfter(1)), m.snapshotTask.errAfter(1)
}

// NoEffectError returns the errors of the waiting tables if one of them is ErrNoEffect, or else nil.
func (m *Marker) NoEffectError() error {
	if err := m.tableErrors.Err(1); errors.Is(err, ErrNoEffect) {
		return err
	}
	return nil
}

// lag returns the age of the oldest transaction that waits, less the delay. m may be nil.
func (m *Marker) lag() time.Duration {
	if m == nil {
		return 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	var lag time.Duration
	if !m.oldestUnmarked.IsZero() && m.isBehind() {
		lag = max(lag, time.Since(m.oldestUnmarked))
	}
	for _, t := range m.failingTables {
		lag = max(lag, time.Since(t.oldestCommit))
	}
	return max(lag-m.delay, 0)
}

// writeBatch applies a batch, and reports whether it found the table.
func (m *Marker) writeBatch(ctx context.Context, w *writer, b *batch) (exists bool, _ error) {
	changed, exists, err := w.markOrDelete(ctx, b)
	if changed {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.reportAbandoned(reasonChanged, "table", b.Table.String())
	}
	return exists, err
}

// reportAbandoned counts rows that will not be marked, and logs it at most once a minute. mu must be held.
func (m *Marker) reportAbandoned(reason string, attrs ...any) {
	m.o.Metrics.abandoned.WithLabelValues(reason).Inc()
	if time.Since(m.lastAbandonWarning) > time.Minute {
		m.lastAbandonWarning = time.Now()
		m.o.Logger.Warn("leaving rows unmarked; see docs/run/cleanup.md", append([]any{"reason", reason}, attrs...)...)
	}
}
