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
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/trouble"
	"outbox-relay/router"
)

// This file has the Marker, and the methods through which the relay's session informs it. Only binlog mode has a
// Marker. A row may be marked or deleted only once a stored checkpoint covers it, and a row that failed to publish must
// never count as published. So the session calls, in this order:
//  1. Connected, for each connection of the relay's reader.
//  2. Read for each transaction, and RecordFailure for each failed row.
//  3. State, to get the marker's part of a checkpoint.
//  4. Stored, once that checkpoint is durable.
//
// The follower then reads up to the stored position and writes the rows. The rows of a snapshot are not in the binlog,
// so the checkpoint lists them, and a separate task writes them.

// Options configure a Marker, a RetentionCleaner, and the commands that mark or delete rows.
type Options struct {
	Rules    outbox.Rules   // the tables and their after_publish policies
	Primary  primary.Finder // finds the server to write to
	RowLimit int64          // the size of the largest row that is read whole, in bytes
	// Routes show which columns a record is made from. Only those columns are compared to detect a changed row. If Routes
	// is nil, all columns are compared.
	Routes *router.Options
	// OpenReader opens the follower's binlog reader. The marker sets only the server, the tables, the start and the
	// policies, and OpenReader fills in the other options. It is nil in poll mode, where the poller marks the rows.
	OpenReader func(binlog.Options) (*binlog.Reader, error)
	Metrics    *Metrics
	Logger     *slog.Logger
	Grants     trouble.Grants // adds the missing GRANT statements to an "access denied" error; may be nil
	Audit      AuditProgress  // nil if the audit is off
	Topics     Topics         // the topic survey; nil for a command
	// Updated returns the rows that must not be deleted, because they were updated and the update was not published. It
	// may be nil.
	Updated func() rowlist.List
	// Earlier lets retention delete rows that were marked under earlier rules. If ReadHistory is not nil, each session
	// calls it to set Earlier from the checkpoint's rule history.
	Earlier     []EarlierRules
	ReadHistory func(*checkpoint.Checkpoint) []EarlierRules
	// Evident returns a classifier that recognizes a failed row from the row itself, so that the row need not be listed.
	// Such rows are reported with Marker.RecordReproducibleFailure. skips are the topic skips that applied when the rows
	// failed. Evident may be nil.
	Evident func(skips []checkpoint.TopicSkip) FailureClassifier
	// Fingerprint identifies everything else that the classifier depends on: the rules and the relay's version.
	Fingerprint string
	// CatchUps are the transactions that the relay reads, or has read, a second time for a renamed table. The follower is
	// behind the relay, so it needs the finished catch-ups too.
	CatchUps []binlog.CatchUp
	Renames  Renames // may be nil
	// Process returns the gate's facts about the relay or the command, except for Surveyed, which comes from Topics. It is
	// needed only for deleting.
	Process func() cleanup.ProcessFacts
	// Eras are the rule periods, newest first, starting with the current rules. They are needed only if Topics is set.
	Eras []cleanup.RulePeriod
	// Sweep runs the sweeper until ctx ends. It may be nil. The Marker passes its method CleanedThrough.
	Sweep func(ctx context.Context, o *Options, cleanedThrough func(catalog.TableName) time.Time)
}

// Marker marks or deletes the rows that one session publishes, and the rows that earlier sessions left unfinished. Its
// methods are safe for concurrent use, and only Run and Drain block.
type Marker struct {
	o       *Options
	servers json.RawMessage        // the checkpoint's Servers, for the follower's reader
	skips   []checkpoint.TopicSkip // the topic skips that this session applies
	delay   time.Duration          // the delay of the delayed delete, which all tables share; 0 for none
	// deletePolicy is the policy of the first rule with action: delete, and stands for all tables when the follower asks
	// the gate about a transaction. If there is no such rule, it is nil, and the follower does not ask.
	deletePolicy *outbox.Policy

	// Each task is a goroutine with its own wake channel. followerTask runs the follower, snapshotTask writes the rows of
	// a snapshot, and retryTask retries the tables in failingTables.
	followerTask, snapshotTask, retryTask retryingTask

	wakeFollower chan struct{}
	wakeSnapshot chan struct{}
	wakeRetry    chan struct{}
	tableErrors  trouble.Tables // the errors and retry times of failingTables
	draining     atomic.Bool    // set while Drain waits, so that the follower does not pace its deletes

	// mu guards all the fields below.
	mu            sync.Mutex
	progress      *markingProgress
	snapshot      snapshotRows
	failingTables map[catalog.TableName]*failingTable // tables whose rows the follower is postponing
	// login reaches the server from which the relay reads. It is nil until the relay has connected.
	login  *mysqlconn.Login
	cursor *followerCursor // the running follower, or nil
	dirty  bool            // progress has a change that should cause a save; State clears the flag
	// oldestUnmarked is the commit time of the oldest transaction that may have unmarked rows. It is zero if there is
	// none, or if the time is unknown.
	oldestUnmarked     time.Time
	lastAbandonWarning time.Time // when reportAbandoned last logged

	missingSince map[catalog.TableName]time.Time // when each missing table was first found missing

	// waitingAt is the transaction before which the follower waits for the gate, connected or not. It is nil while the
	// follower is working, even if its writer waits for the gate. followerTask.wait has the reason in both cases, except
	// during a disconnected wait.
	waitingAt   *waitingTransaction
	binlogFile  string    // the file in which the follower last waited; empty once it has disconnected
	doneThrough time.Time // the follower has processed all commits before this time
	caughtUpAt  time.Time // when CleanedThrough first found the relay at the end of the binlog
}

// New returns a Marker that continues from the progress stored in checkpoint c. It does no I/O.
func New(o *Options, c *checkpoint.Checkpoint) (*Marker, error) {
	progress, err := loadProgress(c, o.Rules.Selectors(), o.CatchUps...)
	if err != nil {
		return nil, err
	}

	m := &Marker{
		o: o, servers: c.Servers, skips: c.TopicSkips, delay: o.Rules.Delay(),
		progress: progress, snapshot: snapshotRows{stored: progress.SnapshotBatches.value},
		followerTask: retryingTask{o: o}, snapshotTask: retryingTask{o: o}, retryTask: retryingTask{o: o},
		wakeFollower: make(chan struct{}, 1), wakeSnapshot: make(chan struct{}, 1), wakeRetry: make(chan struct{}, 1),
		failingTables: map[catalog.TableName]*failingTable{}, missingSince: map[catalog.TableName]time.Time{},
	}
	if i := slices.IndexFunc(o.Rules, func(r outbox.Rule) bool { return r.Policy.Action == outbox.Delete }); i >= 0 {
		m.deletePolicy = &o.Rules[i].Policy
	}

	// The classifier recognizes the Unlisted failures only under the fingerprint and the topic skips with which they
	// failed. If the fingerprint has changed, loadUnlisted leaves their transactions in Excluded and returns true.
	// continueSkips adds this session's topic skips to those that the open segment has stored.
	for _, s := range progress.Segments {
		if s.loadUnlisted(o.Fingerprint) {
			m.reportAbandoned(reasonOverflow, "through", s.Published.String())
		}
	}
	progress.openSegment().Unlisted.continueSkips(c)

	// A session adds at most one segment, so dropping the oldest is enough to stay within the limit.
	if len(progress.Segments) > maxSegments {
		m.reportAbandoned(reasonOverflow, "through", progress.Segments[0].Published.String())
		progress.Segments = progress.Segments[1:]
	}

	// Rows are waiting if Marked has not reached the end of the oldest segment. Their commit time is not known yet. Use
	// the checkpoint's time for the lag.
	if first := progress.Segments[0]; !first.endsWithin(first.Marked) {
		m.oldestUnmarked = c.Time
	}
	return m, nil
}

// Run marks and deletes rows until ctx ends, but only while allowed returns true. If allowed turns false, the work in
// progress is canceled and later started again. Run also runs the sweeper, if there is one. It retries after every
// error.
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

// Connected must be called for each new connection of the relay's reader, before its first row. gap contains the
// transactions that the server has purged and the relay has not published, whose rows must be left alone.
//
// Connected restarts the follower on the same server, at Marked. That discards whatever the follower has read ahead of
// the checkpoint, which the server may have lost in a failover.
func (m *Marker) Connected(login mysqlconn.Login, gap *gtid.Set) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.progress.openSegment()
	m.login, s.Excluded = &login, union(s.Excluded, gap)
	m.restartFollower()
}

// ForgetTransactions removes transactions that the server has lost, for example in a failover, so that new transactions
// with the same GTIDs do not count as published. No record may be in flight and no checkpoint may be being saved during
// the call.
func (m *Marker) ForgetTransactions(lost *gtid.Set) {
	m.mu.Lock()
	defer m.mu.Unlock()
	// restartFollower records the follower's progress, which may include lost transactions, so forget must come second.
	m.restartFollower()
	m.progress.forget(lost)
}

// Read must be called with the commit time of each transaction that has outbox rows, in Unix microseconds, before the
// rows are published.
func (m *Marker) Read(commitMicros int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.progress.openSegment()
	s.LatestCommit = max(s.LatestCommit, commitMicros)
	if m.oldestUnmarked.IsZero() {
		m.oldestUnmarked = time.UnixMicro(commitMicros)
	}
}

// RecordFailure records that the row at position was skipped or sent to the dead-letter topic, so that the row is
// marked as failed. It must be called before the row counts as acknowledged. message becomes the row's last_error. If
// many failed rows are waiting, the shorter reason is stored instead.
//
// position names one row, such as "uuid:413#0" for a row of the binlog. The position of a snapshot row begins with
// snapshotPrefix.
func (m *Marker) RecordFailure(position, reason, message string) {
	message = outbox.ErrorText(message, outbox.MaxErrorLength)

	m.mu.Lock()
	defer m.mu.Unlock()
	m.dirty = true
	// Snapshot rows have their own list. For a row from the binlog, recordFailure returns false if the list of failed rows
	// is full. The row's transaction then stays unmarked.
	if strings.HasPrefix(position, snapshotPrefix) {
		m.snapshot.recordFailure(position, message)
	} else if !m.progress.recordFailure(position, reason, message) {
		m.reportAbandoned(reasonOverflow, "position", position)
	}
}

// ForgetFailure removes the recorded failure of a row that the relay is about to publish again. That happens when the
// relay reads the binlog again after a restart during a stall. Only the open segment is searched. ForgetFailure does
// not set dirty, so the removal is stored by the next save that has another reason.
func (m *Marker) ForgetFailure(position string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if failed := &m.progress.openSegment().Failed; failed.value[position] != "" {
		delete(failed.value, position)
		failed.encoded = nil // the cached JSON of Failed is out of date
	}
}

// ForgetFailuresIn is like ForgetFailure for all rows of the given transactions.
func (m *Marker) ForgetFailuresIn(transactions *gtid.Set) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.progress.openSegment().dropFailures(func(id gtid.GTID, _ int) bool { return transactions.Contains(id) })
}

// Changed reports whether the marker's progress has changed since the last call of State. If so, the session should
// save a checkpoint even if its own position is the same.
func (m *Marker) Changed() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.recordFollowerProgress(m.progress.openSegment().Published)
	return m.dirty
}

// State returns the value of Checkpoint.Marking for a checkpoint at position. RecordFailure must already have been
// called for every failed row that the checkpoint covers. acked reports whether Kafka has acknowledged the snapshot
// rows with a given sequence number.
func (m *Marker) State(position *gtid.Set, acked func(seq uint64) bool) (json.RawMessage, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.recordFollowerProgress(position)

	// The JSON must contain the new position, but the follower must not see it before the checkpoint is durable. So
	// Published is restored on return, and Stored sets it for good. If the save fails, Stored is not called, and the next
	// State includes the same snapshot batches again.
	s := m.progress.openSegment()
	defer func(stored *gtid.Set) { s.Published = stored }(s.Published)
	s.Published, m.progress.SnapshotBatches, m.dirty =
		position, compressedJSON[[]*batch]{value: m.snapshot.batchesForCheckpoint(acked)}, false
	m.progress.Delayed = m.delay > 0 && !m.oldestUnmarked.IsZero()
	return json.Marshal(m.progress)
}

// Stored must be called once the checkpoint with the result of the last State is durable, with that checkpoint's
// position. The rows up to position, and the checkpoint's snapshot rows, may then be marked or deleted. The Marker
// keeps position without copying it, so the caller must not modify it.
func (m *Marker) Stored(position *gtid.Set) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.progress.openSegment().Published = position
	m.snapshot.checkpointStored()
	async.Notify(m.wakeFollower)
	async.Notify(m.wakeSnapshot)
}

// HasFailureBacklog reports whether the pump should wait for the follower, because the list of failed rows is half full
// and the follower can shorten it.
//
// It returns false whenever the wait could be long: while the follower or any table is failing, and while the follower
// waits for the gate, for example for the audit. It also returns false with a delayed delete, which keeps failed rows
// in the list for the whole delay.
func (m *Marker) HasFailureBacklog() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.delay != 0 || m.progress.countFailures() < maxFailures/2 {
		return false
	}

	// The follower can shorten the list only if the stored checkpoint is ahead of the follower.
	markingWorks := m.followerTask.errAfter(1) == nil && len(m.failingTables) == 0
	return markingWorks && m.isBehind() && !m.isBlockedByGate()
}

// isBehind reports whether the stored checkpoint covers transactions that the follower has yet to process. mu must be
// held.
func (m *Marker) isBehind() bool {
	s := m.progress.openSegment()
	// An earlier segment still has work.
	if m.nextSegment() != s {
		return true
	}
	// Marked is updated only from time to time, so also look at the running follower's own progress.
	isDone := s.endsWithin(s.Marked) || m.cursor != nil && s.endsWithin(m.cursor.done)
	return !isDone
}

// Drain blocks until all rows that the stored checkpoint covers are marked or deleted. It does not wait for rows of the
// binlog that the gate does not allow yet, which are left to the next session. It returns an error if marking has
// failed three times in a row, or if allowed has returned false for ten seconds.
func (m *Marker) Drain(ctx context.Context, allowed func() bool) error {
	m.draining.Store(true)
	defer m.draining.Store(false)

	const attempts, maxInactive = 3, 10 * time.Second
	for lastAllowed := time.Now(); ; {
		m.mu.Lock()
		// done means that no stored snapshot rows are left, and that the follower has nothing more to do now: it never
		// started because the relay has not connected, it has caught up, or the gate blocks it.
		//
		// waiting means that Drain still waits for the postponed rows of failing tables. wait.get() is the reason for which
		// the gate blocks retryTask, if any. Every reason leaves the rows to the next session, except that the relay is
		// paused or has lost the lease. maxInactive limits that wait.
		done := len(m.snapshot.stored) == 0 && (m.login == nil || !m.isBehind() || m.isBlockedByGate())
		waiting := len(m.failingTables) > 0 && !isLeftToNextSession(m.retryTask.wait.get())
		m.mu.Unlock()
		if done && !waiting {
			return nil
		}

		if err := cmp.Or(m.followerTask.errAfter(attempts), m.snapshotTask.errAfter(attempts),
			m.retryTask.errAfter(attempts)); err != nil {
			return err
		}
		// The error of a single table ends the wait only after the other tables are done.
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

// Errors returns the errors that currently keep the rows of the binlog, and the rows of a snapshot, from being marked.
// The errors of individual failing tables are not included. The method Problems returns those.
func (m *Marker) Errors() (ofBinlog, ofSnapshot error) {
	return cmp.Or(m.followerTask.errAfter(1), m.retryTask.errAfter(1)), m.snapshotTask.errAfter(1)
}

// NoEffectError returns the errors of the failing tables if at least one of them is ErrNoEffect, and otherwise nil.
func (m *Marker) NoEffectError() error {
	// Err(1) includes every table whose latest attempt has failed.
	if err := m.tableErrors.Err(1); errors.Is(err, ErrNoEffect) {
		return err
	}
	return nil
}

// lag returns for how long the oldest unmarked transaction has been due, which is its age minus the delay. The
// postponed rows of failing tables count too. lag returns 0 if m is nil.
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

// writeBatch marks or deletes the rows of a batch, and reports whether their table exists. Rows that have changed since
// they were published are left alone, and are reported as abandoned.
func (m *Marker) writeBatch(ctx context.Context, w *writer, b *batch) (exists bool, _ error) {
	changed, exists, err := w.markOrDelete(ctx, b)
	if changed {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.reportAbandoned(reasonChanged, "table", b.Table.String())
	}
	return exists, err
}

// reportAbandoned counts one occasion on which the marker leaves rows unmarked for good. It logs a warning with attrs
// at most once a minute. mu must be held.
func (m *Marker) reportAbandoned(reason string, attrs ...any) {
	m.o.Metrics.abandoned.WithLabelValues(reason).Inc()
	if time.Since(m.lastAbandonWarning) > time.Minute {
		m.lastAbandonWarning = time.Now()
		m.o.Logger.Warn("leaving rows unmarked; see docs/run/cleanup.md", append([]any{"reason", reason}, attrs...)...)
	}
}
