package afterpublish

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
)

const (
	// quickScanRows is how many rows that have yet to expire end a quick walk, if no expired one is among them.
	quickScanRows = 10_000
	// revisitInterval is how long quick walks skip the rows that stay at the head of a table. It is also the longest
	// time from a start to the first full walk.
	revisitInterval = time.Hour
	// maxLockWaits lets a batch find one locked row. After that many waits, its remaining rows stay.
	maxLockWaits = 12
)

// retentionScan is the way through one table's published rows. It goes in key order, so it needs no index on published_at, and
// can take many turns.
type retentionScan struct {
	keyScan // its after is empty only between walks

	isQuick         bool
	unexpiredStreak int  // rows since the last expired one
	isAtHead        bool // hardly any row so far was young
	keptSoFar       keptRows

	// quickStartSQL is where a quick walk begins: after the leading rows that stay or are not published, which are skipped.
	quickStartSQL   string
	keptAtHead      keptRows
	quickStartSince time.Time

	deleted int // in the last turn

	dueBefore     time.Time         // this walk deletes the rows that were published earlier
	oldestWaiting time.Time         // no row from before it waits or was kept
	problems      []problem.Problem // of last

	pace         retentionPace
	endedAt      time.Time // of the last walk
	keptLastScan keptRows  // what that one found
	err          error     // of the last turn, unless it was the table's own
}

// knownKeptRows returns the rows that stay, as far as they are known.
func (k *retentionScan) knownKeptRows() *keptRows {
	if k.keptSoFar.total() > k.keptLastScan.total() {
		return &k.keptSoFar
	}
	return &k.keptLastScan
}

// retentionTurn is one turn of a walk.
type retentionTurn struct {
	*retentionScan

	c      *RetentionCleaner
	w      *writer
	t      *Table
	filter *ruleFilter // nil for an archive

	workingSince      time.Time // when the work since the last rest began
	deletedSincePause int       // rows that it has deleted
}

func (s *retentionTurn) run(ctx context.Context) error {
	if s.remainingSQL == "" {
		s.beginScan(ctx)
	}
	for began := time.Now(); ; {
		more, err := s.cleanNextBatch(ctx)
		if errors.Is(err, cleanup.ErrBlocked) { // the next walk starts over
			s.remainingSQL, s.endedAt = "", time.Now()
			return nil
		}
		if err != nil {
			return err
		}
		if !more {
			s.c.lastFullScan[s.t.Name] = time.Now()
		}
		if !more || s.isQuick && s.unexpiredStreak >= quickScanRows {
			s.remainingSQL = ""
			s.endedAt = time.Now()
			s.keptLastScan = s.keptSoFar
			s.recordScanEnd(!more || s.t.AutoIncrement)
			return nil
		}
		if time.Since(began) >= s.c.turnLength {
			return nil
		}
	}
}

// recordScanEnd records what a walk has shown. whole is set if it has seen all expired rows.
func (s *retentionTurn) recordScanEnd(sawAllExpired bool) {
	s.problems = nil
	if s.keptLastScan.absentTopic.rows > 0 {
		s.problems = []problem.Problem{s.absentTopicProblem()}
	} else if sawAllExpired && s.keptLastScan.refused.rows == 0 {
		s.oldestWaiting = s.dueBefore.Add(-markTimeTolerance)
	}
}

func (s *retentionTurn) beginScan(ctx context.Context) {
	s.dueBefore = time.Now().Add(-s.t.Policy.Retention)
	if audit := s.c.o.Audit; audit != nil && audit.ReleasedThrough(s.t.Name).Before(s.dueBefore) {
		s.dueBefore = audit.ReleasedThrough(s.t.Name)
	}

	name, fullScanInterval := s.t.Name, s.t.Policy.Retention/10
	if s.t.AutoIncrement && s.c.lastFullScan[name].IsZero() { // its old rows come first, so a restart need not scan it all
		s.c.lastFullScan[name] = time.Now().Add(min(revisitInterval-fullScanInterval, 0))
	}
	s.isQuick = time.Since(s.c.lastFullScan[name]) < fullScanInterval
	if !s.isQuick || time.Since(s.quickStartSince) >= revisitInterval || s.absentTopicRowsChanged(ctx) {
		s.quickStartSQL = ""
		s.keptAtHead = keptRows{}
		s.quickStartSince = time.Now()
	}
	s.keyScan = keyScan{remainingSQL: cmp.Or(s.quickStartSQL, "TRUE")}
	s.keptSoFar = s.keptAtHead
	s.unexpiredStreak = 0
	s.isAtHead = true
}

// scannedBatch is the result of one scan.
type scannedBatch struct {
	expired   []*row
	medianLag time.Duration // their median, which one old row that stays cannot distort
	unexpired int
	rowsRead  int
	last      *row // nil at the end of a window
}

// cleanNextBatch deletes the expired ones among the next rows, and reports whether more rows follow.
func (s *retentionTurn) cleanNextBatch(ctx context.Context) (more bool, err error) {
	before := s.keptSoFar
	s.workingSince = time.Now()
	defer func() {
		if err != nil { // the batch may be repeated
			s.keptSoFar = before
		}
	}()
	b, err := s.readBatch(ctx)
	if err != nil {
		return false, err
	}
	due := b.expired
	if s.filter != nil {
		if due, err = s.filter.matchingRows(ctx, b.expired, s.recordRefused); err != nil {
			return false, err
		}
		unreadable := s.keptSoFar.refused.rows - before.refused.rows
		s.keptSoFar.unmatched += max(len(b.expired)-len(due)-unreadable, 0)
	}
	if len(due) == 0 {
		b.medianLag = 0
	}
	s.c.o.Metrics.retention.setLag(s.t.Name, b.medianLag)
	deleted, took, err := s.deleteRows(ctx, due)
	if err != nil {
		return false, err
	}
	s.deleted += deleted
	// Rows wait for up to one interval anyway, and a few old ones are no backlog.
	hasBacklog := b.medianLag > s.c.interval+s.c.interval/10 && deleted >= maxScanRows/20
	if hasBacklog && b.last != nil {
		s.c.replicas.start(ctx)
	}
	s.pace.adjust(batchLoad{hasBacklog: hasBacklog, longestDelete: took, isOverloaded: s.w.isBusy(ctx) || s.c.replicas.lagging.Load() > 0})
	if err := s.pause(ctx); err != nil {
		return false, err
	}
	if b.last != nil {
		s.advancePast(s.t, b.last)
	} else if more, err := s.advanceWindow(); !more {
		return false, err
	}
	s.unexpiredStreak += b.unexpired
	if len(b.expired) > 0 {
		s.unexpiredStreak = 0
	}
	const few = maxScanRows / 10
	s.isAtHead = s.isAtHead && b.unexpired <= few
	if s.isAtHead && (b.rowsRead == 0 || s.keptSoFar.total()-before.total() > few) {
		s.quickStartSQL, s.keptAtHead = s.remainingSQL, s.keptSoFar
	}
	return true, nil
}

func (s *retentionTurn) readBatch(ctx context.Context) (b scannedBatch, err error) {
	if err := s.w.readUTCOffset(ctx, s.t, maxScanRows); err != nil {
		return b, err
	}
	found, err := s.selectNext(ctx, s.w, s.t, s.t.publishedAgeQuery(s.exceptUnaudited()+s.exceptUpdated()))
	if err != nil {
		return b, err
	}
	minExpired, err := s.minSecondsExpired(ctx)
	if err != nil {
		return b, err
	}
	b.rowsRead = len(found)
	var lags []int64
	for i, values := range found {
		switch secondsExpired, hasValidTime := s.t.secondsExpired(values); {
		case !hasValidTime:
			s.keptSoFar.undated.add(1, func() string { return s.t.describeKey(s.t.rowFromScan(values)) })
		case secondsExpired < minExpired:
			b.unexpired++
		default:
			b.expired = append(b.expired, s.t.rowFromScan(values))
			lags = append(lags, secondsExpired)
		}
		reachedRateLimit := s.t.Policy.RetentionRate > 0 && len(b.expired) == s.t.Policy.RetentionRate
		if i == maxScanRows-1 || reachedRateLimit {
			b.last = s.t.rowFromScan(values)
			break
		}
	}
	slices.Sort(lags)
	if len(lags) > 0 {
		b.medianLag = time.Duration(lags[len(lags)/2]) * time.Second
	}
	return b, nil
}

// deleteRows steps over the rows that the server refuses to delete, or that are locked. took is its longest statement.
func (s *retentionTurn) deleteRows(ctx context.Context, rows []*row) (deleted int, took time.Duration, err error) {
	locked := func(err error) bool { return mysqlconn.HasCode(err, mysqlconn.CodeLockWaitTimeout) }
	var waits []error
	write := func(part []*row) error {
		if len(waits) >= maxLockWaits {
			return waits[0]
		}
		if len(part) < len(rows) { // an earlier statement has failed
			if err := s.pause(ctx); err != nil {
				return err
			}
		}
		statements, err := s.deleteStatements(ctx, part, len(part) == len(rows))
		if statements == nil {
			return err
		}

		began := time.Now()
		n, err := s.w.exec(ctx, statements...)
		switch {
		case locked(err):
			waits, s.workingSince = append(waits, err), time.Now() // waiting is no work
			return err
		case err != nil && !mysqlconn.RowRefused(err):
			return err
		}
		deleted, s.deletedSincePause, took = deleted+n, s.deletedSincePause+n, max(took, time.Since(began))
		if s.filter != nil {
			s.c.o.Metrics.Deleted.Add(float64(n))
		}
		return err
	}
	err = bisect(rows, func(err error) bool { return mysqlconn.RowRefused(err) || locked(err) }, write, s.recordRefused)
	return deleted, took, err
}

// deleteStatements returns nil if none of the rows may be deleted. count is set at the first attempt for them.
func (s *retentionTurn) deleteStatements(ctx context.Context, rows []*row, isFirstAttempt bool) ([]string, error) {
	b := &batch{Table: s.t.Name, Key: s.t.KeyNames()}
	if isFirstAttempt {
		b.absentTopicRows = &s.keptSoFar.absentTopic
	}

	s.w.timeAtGate = 0
	rows, decision, err := s.w.deletableRows(ctx, s.t, b, rows)
	s.workingSince = s.workingSince.Add(s.w.timeAtGate)
	if len(rows) == 0 {
		return nil, err
	}
	return s.t.DeleteStatements(decision, s.w.keyCondition(s.t, b.Key, rows)+" AND "+s.t.expiredSQL()+s.exceptUpdated())
}

// recordRefused counts a row that has to stay. It returns nil.
func (s *retentionTurn) recordRefused(r *row, cause error) error {
	s.keptSoFar.refused.add(1, func() string { return s.t.describeKey(r) })
	s.keptSoFar.refusalCause = cmp.Or(s.keptSoFar.refusalCause, cause)
	return nil
}

// pause waits in proportion to the work since the last rest.
func (s *retentionTurn) pause(ctx context.Context) error {
	err := backoff.Sleep(ctx, s.pace.pauseAfter(time.Since(s.workingSince), s.deletedSincePause, s.t.Policy.RetentionRate))
	s.workingSince, s.deletedSincePause = time.Now(), 0
	return err
}
