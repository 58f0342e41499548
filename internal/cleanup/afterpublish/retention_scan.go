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

// This file finds and deletes the expired rows of one table. Most tables have no index on published_at, so a plain
// DELETE by age would read and lock the whole table. Instead, a scan reads the published rows in the order of the
// primary key, in batches of up to 500, and deletes the expired rows by their keys. The RetentionCleaner runs a scan in
// turns of about 10 seconds, so that the tables can alternate.
//
// There are two kinds of scan:
//   - A quick scan (isQuick) ends after 10,000 consecutive rows that have not expired. Old rows usually come first, so
//     most scans are quick. With a retention of 10 days, for example, one runs every minute.
//   - A full scan continues to the end of the table. It runs ten times per retention, which is once a day in the
//     example.
//
// In an outbox table, an expired row is deleted only if a rule matches the row, and the audit, if there is one, has
// checked the row. The rows of an archive need neither. The scan moves past the rows that it cannot delete (keptRows).

const (
	// quickScanRows is the number of consecutive unexpired rows after which a quick scan ends.
	quickScanRows = 10_000
	// revisitInterval is how long quick scans may skip the head of a table (see retentionScan.quickStartSQL) before they
	// read it again. It is also the longest time from the relay's start to the first full scan.
	revisitInterval = time.Hour
	// maxLockWaits is how many lock wait timeouts one batch may have. The batch is halved after each timeout, so ten
	// timeouts isolate one locked row among 500. At the limit, the batch's remaining rows count as refused without being
	// tried, and are left for a later scan.
	maxLockWaits = 12
)

// retentionScan is the state of retention for one table: the position of the current scan, and the results of earlier
// scans. It lasts from one turn to the next.
type retentionScan struct {
	// keyScan is the position in the table. Its remainingSQL, the condition for the keys that are not scanned yet, is
	// empty exactly when no scan is in progress.
	keyScan

	isQuick         bool
	unexpiredStreak int      // the unexpired rows since the last batch that had an expired row
	isAtHead        bool     // no batch of this scan has had more than a few unexpired rows
	keptSoFar       keptRows // the rows that this scan could not delete, including keptAtHead

	// quickStartSQL is the condition for the keys at which a quick scan starts, or empty to start at the first row. Rows
	// that retention cannot delete, and rows that are not published, accumulate at the beginning (the head) of a table.
	// Without this position, every quick scan would have to read them again.
	quickStartSQL   string
	keptAtHead      keptRows  // the kept rows before quickStartSQL
	quickStartSince time.Time // when quickStartSQL was last cleared

	deleted int // the number of rows that the latest turn has deleted

	dueBefore     time.Time         // the current scan covers the rows that were published before this time
	oldestWaiting time.Time         // retention is done with the rows that were published before this time
	problems      []problem.Problem // the problem about an absent topic, if the last finished scan found one

	pace         retentionPace
	endedAt      time.Time // when the last scan ended
	keptLastScan keptRows  // the rows that the last finished scan could not delete
	err          error     // the latest turn's error, unless that error concerns only this table
}

// knownKeptRows returns the kept rows to report. A scan in progress has only a partial count, so the count of the last
// finished scan is used until the current scan exceeds it.
func (k *retentionScan) knownKeptRows() *keptRows {
	if k.keptSoFar.total() > k.keptLastScan.total() {
		return &k.keptSoFar
	}
	return &k.keptLastScan
}

// retentionTurn is one turn of a scan. It adds to the scan's lasting state what is valid only during the turn.
type retentionTurn struct {
	*retentionScan

	c      *RetentionCleaner
	w      *writer     // the connection to the primary
	t      *Table      // the table's current columns and cleanup policy
	filter *ruleFilter // selects the rows that the relay's rules match; nil if the table is an archive

	workingSince      time.Time // when the work since the last pause began, moved forward to exclude waits
	deletedSincePause int       // the number of rows that this work has deleted
}

// run starts a scan if none is in progress. It then cleans batches until the scan ends or the turn's time is over.
func (s *retentionTurn) run(ctx context.Context) error {
	if s.remainingSQL == "" {
		s.beginScan(ctx)
	}

	for began := time.Now(); ; {
		more, err := s.cleanNextBatch(ctx)
		// If the gate does not allow deleting at the moment, abandon the scan. The next scan will find the same rows.
		if errors.Is(err, cleanup.ErrBlocked) {
			s.remainingSQL, s.endedAt = "", time.Now()
			return nil
		}
		if err != nil {
			return err
		}

		if !more {
			s.c.lastFullScan[s.t.Name] = time.Now()
		}
		// The scan is finished at the end of the table. A quick scan also finishes after a long run of unexpired rows.
		if !more || s.isQuick && s.unexpiredStreak >= quickScanRows {
			s.remainingSQL = ""
			s.endedAt = time.Now()
			s.keptLastScan = s.keptSoFar
			// With an AUTO_INCREMENT key the old rows come first, so even a quick scan has seen all expired rows.
			s.recordScanEnd(!more || s.t.AutoIncrement)
			return nil
		}

		if time.Since(began) >= s.c.turnLength {
			return nil
		}
	}
}

// recordScanEnd updates s.problems and s.oldestWaiting after a scan has finished. sawAllExpired says whether the scan
// has covered all expired rows of the table.
//
// The relay uses oldestWaiting to decide when it can stop checking that the topics of earlier rules exist. So
// oldestWaiting must not advance while a later scan may still delete an expired row, such as a refused row or a row
// whose topic is absent. It stays markTimeTolerance before dueBefore, because a row is marked a little after it is
// published, and clocks can differ.
func (s *retentionTurn) recordScanEnd(sawAllExpired bool) {
	s.problems = nil
	if s.keptLastScan.absentTopic.rows > 0 {
		s.problems = []problem.Problem{s.absentTopicProblem()}
	} else if sawAllExpired && s.keptLastScan.refused.rows == 0 {
		s.oldestWaiting = s.dueBefore.Add(-markTimeTolerance)
	}
}

// beginScan starts a new scan, and decides whether the scan is quick or full and where it begins.
func (s *retentionTurn) beginScan(ctx context.Context) {
	// A row is due once its retention is over and the audit, if there is one, has checked the row. dueBefore serves only
	// to compute oldestWaiting. readBatch selects the rows by their age on the server's clock instead.
	s.dueBefore = time.Now().Add(-s.t.Policy.Retention)
	if audit := s.c.o.Audit; audit != nil && audit.ReleasedThrough(s.t.Name).Before(s.dueBefore) {
		s.dueBefore = audit.ReleasedThrough(s.t.Name)
	}

	name, fullScanInterval := s.t.Name, s.t.Policy.Retention/10
	// With an AUTO_INCREMENT key the old rows come first, so a start of the relay need not cause a full scan at once.
	// Record a fictitious full scan, dated so that the first real one is due within revisitInterval.
	if s.t.AutoIncrement && s.c.lastFullScan[name].IsZero() {
		s.c.lastFullScan[name] = time.Now().Add(min(revisitInterval-fullScanInterval, 0))
	}
	s.isQuick = time.Since(s.c.lastFullScan[name]) < fullScanInterval

	// Start at the table's first row if this is a full scan, or if the rows at the head may have become deletable: they
	// were last read revisitInterval ago, or an operator seems to have resolved the absent topic for which some were kept.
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

// scannedBatch is the result of one SELECT of a scan. A SELECT reads only within one window of the keyScan, so a batch
// that is not full ends its window, and not necessarily the table.
type scannedBatch struct {
	expired []*row
	// medianLag is the median time since the expired rows expired. Unlike the maximum, the median is not distorted by one
	// old row that cannot be deleted.
	medianLag time.Duration
	unexpired int
	rowsRead  int
	// last is the row after which the scan continues, if the batch is full or has reached the rate limit. It is nil if the
	// batch has exhausted its window. The scan then continues with the next window.
	last *row
}

// cleanNextBatch reads the next batch, deletes its expired rows, pauses, and advances the scan. It reports whether the
// table may have more rows. After an error the scan has not advanced, so the batch is read again unless run abandons
// the scan.
func (s *retentionTurn) cleanNextBatch(ctx context.Context) (more bool, err error) {
	before := s.keptSoFar
	s.workingSince = time.Now()
	defer func() {
		if err != nil { // the batch may be read again, and its kept rows must not be counted twice
			s.keptSoFar = before
		}
	}()

	b, err := s.readBatch(ctx)
	if err != nil {
		return false, err
	}

	// Drop the rows that no rule matches, because they may belong to another program. The filter also drops the rows that
	// it cannot read, which are counted as refused instead of unmatched. An archive has no filter, so all its expired rows
	// are due.
	due := b.expired
	if s.filter != nil {
		if due, err = s.filter.matchingRows(ctx, b.expired, s.recordRefused); err != nil {
			return false, err
		}
		unreadable := s.keptSoFar.refused.rows - before.refused.rows
		s.keptSoFar.unmatched += max(len(b.expired)-len(due)-unreadable, 0)
	}

	// Expired rows that must be kept do not mean that retention is behind.
	if len(due) == 0 {
		b.medianLag = 0
	}
	s.c.o.Metrics.retention.setLag(s.t.Name, b.medianLag)

	deleted, took, err := s.deleteRows(ctx, due)
	if err != nil {
		return false, err
	}
	s.deleted += deleted

	// Adjust the pace. An expired row normally waits for up to one interval between scans, so only a lag that exceeds the
	// interval by a tenth is a backlog, and only if the batch has deleted at least 25 rows (maxScanRows is the size of a
	// batch). The replicas are watched only once a full batch, in which b.last is set, has shown a backlog.
	hasBacklog := b.medianLag > s.c.interval+s.c.interval/10 && deleted >= maxScanRows/20
	if hasBacklog && b.last != nil {
		s.c.replicas.start(ctx)
	}
	s.pace.adjust(batchLoad{hasBacklog: hasBacklog, longestDelete: took,
		isOverloaded: s.w.isBusy(ctx) || s.c.replicas.lagging.Load() > 0})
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

	// While the scan is still at the head of the table, let later quick scans start behind this batch if reading the batch
	// again would be wasted: either its window has no published rows, or the batch has many rows that must be kept.
	const few = maxScanRows / 10
	s.isAtHead = s.isAtHead && b.unexpired <= few
	if s.isAtHead && (b.rowsRead == 0 || s.keptSoFar.total()-before.total() > few) {
		s.quickStartSQL, s.keptAtHead = s.remainingSQL, s.keptSoFar
	}
	return true, nil
}

// readBatch selects the next published rows, and finds out which of them have expired. A row that the audit has not
// checked yet counts as unexpired. Rows without a valid published_at are counted in s.keptSoFar. readBatch does not
// advance the scan.
func (s *retentionTurn) readBatch(ctx context.Context) (b scannedBatch, err error) {
	if err := s.w.readUTCOffset(ctx, s.t, maxScanRows); err != nil {
		return b, err
	}
	// The two conditions leave out the rows that the audit has not read, and the rows on the table's row list of updated
	// rows, whose current values may not be in Kafka. selectNext returns up to maxScanRows rows of the current window,
	// each as the values of its key followed by its age.
	found, err := s.selectNext(ctx, s.w, s.t, s.t.publishedAgeQuery(s.exceptUnaudited()+s.exceptUpdated()))
	if err != nil {
		return b, err
	}
	// If the audit is further behind than the retention, it has checked only the rows that expired at least minExpired
	// seconds ago. Otherwise minExpired is 0.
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

		// With a limit on the rows per second, a batch has at most one second's worth of expired rows.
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

// deleteRows deletes the given rows. If a statement fails because a row is locked or MySQL refuses to delete a row,
// bisect retries each half of the rows until that row is alone. The row is then counted as refused, and stays in the
// table. Any other error ends the call. took is the duration of the longest statement that did not wait for a lock in
// vain.
func (s *retentionTurn) deleteRows(ctx context.Context, rows []*row) (deleted int, took time.Duration, err error) {
	locked := func(err error) bool { return mysqlconn.HasCode(err, mysqlconn.CodeLockWaitTimeout) }
	var waits []error // the lock wait timeouts so far

	write := func(part []*row) error {
		if len(waits) >= maxLockWaits {
			return waits[0]
		}
		if len(part) < len(rows) { // this is a retry with a part of the rows, which is paced like a new batch
			if err := s.pause(ctx); err != nil {
				return err
			}
		}

		// Only the first attempt has all the rows.
		statements, err := s.deleteStatements(ctx, part, len(part) == len(rows))
		if statements == nil {
			return err
		}

		began := time.Now()
		n, err := s.w.exec(ctx, statements...)
		switch {
		case locked(err):
			// Waiting for a lock puts no load on the server, so that time must not lengthen the next pause.
			waits, s.workingSince = append(waits, err), time.Now()
			return err
		case err != nil && !mysqlconn.RowRefused(err):
			return err
		}

		deleted, s.deletedSincePause, took = deleted+n, s.deletedSincePause+n, max(took, time.Since(began))
		if s.filter != nil { // the metric counts only outbox rows, and not the rows of an archive
			s.c.o.Metrics.Deleted.Add(float64(n))
		}
		return err
	}

	err = bisect(rows, func(err error) bool { return mysqlconn.RowRefused(err) || locked(err) }, write, s.recordRefused)
	return deleted, took, err
}

// deleteStatements asks the gate, and returns the statements that delete or archive the rows that the gate allows. It
// returns nil if the gate allows none. Rows with an absent topic are counted only if isFirstAttempt is set, so that a
// retry does not count them again.
func (s *retentionTurn) deleteStatements(ctx context.Context, rows []*row, isFirstAttempt bool) ([]string, error) {
	b := &batch{Table: s.t.Name, Key: s.t.KeyNames()}
	if isFirstAttempt {
		b.absentTopicRows = &s.keptSoFar.absentTopic
	}

	// deletableRows asks the gate, and leaves out the rows whose topic may be absent. It waits only for a topic survey. If
	// the gate says to wait for anything else, it returns no rows and an error that wraps cleanup.ErrBlocked. The wait is
	// added to timeAtGate. That time is not work, and must not lengthen the next pause.
	s.w.timeAtGate = 0
	rows, decision, err := s.w.deletableRows(ctx, s.t, b, rows)
	s.workingSince = s.workingSince.Add(s.w.timeAtGate)
	if len(rows) == 0 {
		return nil, err
	}

	// The DELETE repeats the conditions, because a row may have changed since it was selected.
	return s.t.DeleteStatements(decision, s.w.keyCondition(s.t, b.Key, rows)+" AND "+s.t.expiredSQL()+s.exceptUpdated())
}

// recordRefused counts a row that could not be read or deleted. It always returns nil, so that the caller continues
// with the other rows.
func (s *retentionTurn) recordRefused(r *row, cause error) error {
	s.keptSoFar.refused.add(1, func() string { return s.t.describeKey(r) })
	s.keptSoFar.refusalCause = cmp.Or(s.keptSoFar.refusalCause, cause)
	return nil
}

// pause sleeps in proportion to the work that was done since the last pause.
func (s *retentionTurn) pause(ctx context.Context) error {
	err := backoff.Sleep(ctx,
		s.pace.pauseAfter(time.Since(s.workingSince), s.deletedSincePause, s.t.Policy.RetentionRate))
	s.workingSince, s.deletedSincePause = time.Now(), 0
	return err
}
