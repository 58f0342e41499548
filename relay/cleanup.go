package relay

import (
	"cmp"
	"context"
	"fmt"
	"runtime/debug"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
)

// With after_publish, published rows are marked or deleted. A row must never be deleted before Kafka has it, so the
// "marker" reads the binlog a second time, and handles only the rows before the stored checkpoint. The retention
// deletes old rows later. Both are in package afterpublish. This file connects them to a session: it tells the marker
// which rows have failed, and makes the pump wait while the marker is too far behind.

const (
	// markingPoll is how often a pump that waits for the marker checks again.
	markingPoll = 10 * time.Millisecond
	// markingGrace is how long a stop waits for marking. The next session does the rest.
	markingGrace = time.Second
	// maxLagForDelete is how far the relay may be behind before a delayed delete waits. A relay that is behind may not
	// have read a TRUNCATE yet, after which new rows can reuse the ids.
	maxLagForDelete = time.Minute
)

// marking connects a session to the marker of after_publish. The inputs announce their rows to it.
type marking struct {
	*afterpublish.Marker

	session *session
	server  *binlog.Server // the server that the marker was last told of
}

// attachMarking attaches the retention and the marker of after_publish. It completes o and keeps it.
func (s *session) attachMarking(o *afterpublish.Options, c *checkpoint.Checkpoint) error {
	if o.ReadHistory != nil {
		o.Earlier = o.ReadHistory(c)
	}
	o.Process = s.cleanupFacts

	cleaner := afterpublish.NewRetentionCleaner(o)
	if cleaner.HasWork() {
		s.cleanups = append(s.cleanups, cleaner)
	}
	s.tasks = append(s.tasks, func(ctx context.Context) { cleaner.Run(ctx, s.mayMark) })
	s.amendStats = append(s.amendStats, func(stats *sink.Stats) {
		if err := cleaner.Err(); err != nil {
			stats.AddWarning(problem.From(problem.RetentionFailing, err).After("cannot apply after_publish.retention: ").
				Following([]problem.Code{problem.MySQLUnavailable}, "the retention is not deleting rows"))
		}
		for _, p := range cleaner.Problems() {
			stats.AddWarning(p)
		}
		deletesLater := cleaner.HasWork() || o.Rules.Delay() > 0
		if deletesLater && s.auditor == nil && o.LossHolds() { // an audit reports this wait itself
			stats.AddWarning(retentionWaits)
		}
	})

	if o.OpenReader == nil { // a poller marks its rows itself
		return nil
	}
	if i := s.opts.Target.Isolation; i != nil {
		o.Evident = func(skips []checkpoint.TopicSkip) afterpublish.FailureClassifier {
			return s.stalls.newFailureClassifier(skips, o.Renames)
		}
		o.Fingerprint = i.Rules
		if build, ok := debug.ReadBuildInfo(); ok { // another version may reject other rows
			o.Fingerprint += " " + build.Main.Version
		}
	}
	o.CatchUps = s.saver.rules.Renames().CatchUps(allCatchUps)
	o.Renames = sessionRenames{s}

	marker, err := afterpublish.New(o, c)
	m := &marking{Marker: marker, session: s}
	s.tasks = append(s.tasks, func(ctx context.Context) { marker.Run(ctx, s.mayMark) })
	s.marking = m
	s.cleanups = append(s.cleanups, marker)
	s.saver.marking = marker
	s.poison.onFailed = marker.RecordFailure
	s.amendStats = append(s.amendStats, m.addErrorsToStats)
	s.stalls.failures = marker
	s.poison.onReproducibleFailure = marker.RecordReproducibleFailure
	s.stalls.snapshotWaitsForMarker = marker.SnapshotFull
	return err
}

// mayMark reports whether the session may change the outbox tables: it holds the lease, and is not paused.
func (s *session) mayMark() bool { return s.allowed() && s.pause.pausedSince().IsZero() }

// isNearBinlogEnd reports whether the relay has ended its snapshot, and has read the binlog up to a short while ago.
func (s *session) isNearBinlogEnd() bool {
	p := s.progress
	if !p.caughtUp.Load() || p.inSnapshot.Load() {
		return false
	}
	return !p.unread.Load() || time.Since(time.UnixMicro(p.caughtUpAt.Load())) < maxLagForDelete
}

var retentionWaits = problem.New(problem.RetentionFailing,
	"after_publish.retention is not deleting rows, because rows may be missing from Kafka",
	problem.Do("resolve the possible loss first; the relay then resumes deleting"),
).Following([]problem.Code{problem.PossibleLoss}, "the retention deletes no rows until this is resolved")

// cleanupFacts implements afterpublish.Options.Process.
func (s *session) cleanupFacts() cleanup.ProcessFacts {
	open, _ := s.saver.history.losses.openAndStored()
	return cleanup.ProcessFacts{
		Active: cleanup.MetIf(s.mayMark()), CaughtUp: cleanup.MetIf(s.isNearBinlogEnd()), Losses: cleanup.OpenLosses(open),
	}
}

// finish marks the rows that a stopping session has published. It waits for all of them if the session has
// caught up under UntilCaughtUp, and only briefly once ctx has ended.
func (m *marking) finish(ctx, work context.Context) error {
	if ctx.Err() != nil && !m.session.mayMark() {
		return nil
	}
	grace, cancel := context.WithCancel(work)
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(markingGrace, cancel) })()
	if err := m.Drain(grace, m.session.mayMark); err != nil && ctx.Err() == nil {
		return fmt.Errorf("all rows are published, but not all are marked or deleted yet: %w", err)
	} else if err != nil {
		m.session.log.Info("stopping with published rows that are not marked or deleted yet; the next start continues")
	}
	return nil
}

// addErrorsToStats adds the errors of marking to stats.
func (m *marking) addErrorsToStats(stats *sink.Stats) {
	failing := func(what string, err error) problem.Problem {
		return problem.From(problem.MarkingFailing, err).After(what+": ").Following(
			[]problem.Code{problem.MySQLUnavailable, problem.MarkingFailing}, "published rows are not marked or deleted yet")
	}
	ofBinlog, ofSnapshot := m.Errors()
	if err := cmp.Or(ofBinlog, ofSnapshot); err != nil {
		stats.AddWarning(failing("cannot mark or delete published rows", err))
	}
	for _, p := range m.Problems() {
		stats.AddWarning(p)
	}
	if err := m.NoEffectError(); err != nil {
		stats.AddStall(failing("published rows cannot be marked", err).
			Following([]problem.Code{problem.TableFailing}, problem.Implied))
	}
	if ofSnapshot != nil && m.session.progress.inSnapshot.Load() && m.SnapshotFull() {
		stats.AddStall(failing("the snapshot is waiting for its rows to be marked", ofSnapshot))
	}
}

// beforeTransaction precedes the rows of tx, and removes tx.Lost from the position. It may hold the pump back.
func (m *marking) beforeTransaction(ctx context.Context, from binlog.TransactionReader, tx *binlog.Transaction) error {
	if m.server == nil { // this is the session's first transaction
		start := m.session.tracker.Position().Set
		columns, err := from.Columns(start)
		if err != nil {
			return err
		}
		m.LearnColumns(start, columns)
	}

	if tx.Lost != nil {
		if err := m.forget(ctx, tx.Lost); err != nil {
			return err
		}
	}
	if server, _, _ := from.Source(); server != m.server {
		m.server = server
		m.Connected(from.Status().Login, gtid.Minus(server.Purged, m.session.tracker.Position().Set))
	}

	if !tx.HasRows {
		return nil
	}
	m.Read(tx.CommitMicros)
	return m.await(ctx, m.HasFailureBacklog)
}

// beforeBatch waits until the marker has room for more rows of the snapshot. The marker normally frees a row only after
// a checkpoint. But it can forget a row that is left to the sweeper once Kafka has acknowledged that row, which is
// cheaper, so that is tried first. With exactly-once delivery it would not help, because a commit is both at once.
func (m *marking) beforeBatch(ctx context.Context) {
	if s := m.session; s.committer == nil && m.SnapshotFull() {
		_ = s.progress.waitRoom(ctx, 2, s.sink) // wait until at most the last batch is in flight
		m.ForgetDelivered(s.saver.isAcked)
	}
	_ = m.await(ctx, m.SnapshotFull)
}

// await blocks while full returns true. It asks for saves meanwhile, because the marker handles only the rows before
// the stored checkpoint.
func (m *marking) await(ctx context.Context, full func() bool) error {
	for full() {
		m.session.sink.Flush()
		async.Notify(m.session.saver.requested)
		if err := backoff.Sleep(ctx, markingPoll); err != nil {
			return err
		}
	}
	return nil
}

// forget removes transactions that the source has lost from the marker and the position. Both must lose them at the
// same moment, or the marker would take new transactions with these GTIDs for published ones.
func (m *marking) forget(ctx context.Context, lost *gtid.Set) error {
	s := m.session

	// Wait until nothing is in flight, and then exclude commits and saves, so that no checkpoint has only half of the
	// change.
	if err := s.progress.waitRoom(ctx, 1, s.sink); err != nil {
		return err
	}
	if c := s.committer; c != nil {
		select {
		case c.commitSlot <- struct{}{}:
			defer func() { <-c.commitSlot }()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	s.saver.mu.Lock()
	defer s.saver.mu.Unlock()
	m.ForgetTransactions(lost)
	s.stalls.held.Forget(lost)
	s.progress.wakeIfAdvanced(s.tracker.Forget(lost))
	return nil
}
