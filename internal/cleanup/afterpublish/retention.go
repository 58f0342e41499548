package afterpublish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/trouble"
)

// This file has the main loop of retention. With action: mark, published rows stay in their table, which would grow
// without limit. The RetentionCleaner deletes or archives those rows once after_publish.retention has passed, and
// deletes the rows of an archive after archive_retention. Each session of the relay runs one cleaner.
//
// The work has three levels:
//   - A scan (retentionScan) reads one table's published rows in key order, and deletes the expired rows.
//   - A turn continues one scan for about 10 seconds at most. If the gate refuses a DELETE, the turn abandons the scan
//     without an error, and the next scan finds the same rows.
//   - A round gives each table a turn. Rounds follow each other until no scan is in progress. The cleaner then sleeps
//     for up to a minute, and starts new scans.

const (
	// maxRunInterval is the longest time that the cleaner sleeps after all scans have ended.
	maxRunInterval = time.Minute
	// turnLength is how long one table is cleaned while the others wait.
	turnLength = 10 * time.Second
)

// RetentionCleaner deletes or archives the published rows whose retention has passed. It stores nothing in the
// checkpoint, because a new scan finds the remaining rows again.
//
// It reports failures in two ways. Problems reports an error that concerns only one table. Err reports any other error,
// such as a lost connection, and also MySQL's refusal to delete particular rows.
type RetentionCleaner struct {
	task           retryingTask // runs the work while it is allowed, and keeps the latest error
	o              *Options
	interval       time.Duration // the time from the end of a table's scan to its next scan
	turnLength     time.Duration
	result         atomic.Pointer[roundResult] // never nil
	undatedWarning atomic.Pointer[string]      // describes rows without a valid published_at; nil if none
	visitedTables  atomic.Bool                 // a round has succeeded

	// Only the goroutine that calls Run uses these fields, except that Problems reads tableErrors.
	lastFullScan map[catalog.TableName]time.Time // decides whether a table's next scan may stop early
	scans        map[catalog.TableName]*retentionScan
	idleTables   IdleTables     // the tables without expired rows, which are visited less often
	tableErrors  trouble.Tables // the errors that concern only one table
	replicas     replicaLagWatcher
}

// roundResult is the outcome of the latest round, which other goroutines read. It is never modified once it is stored.
type roundResult struct {
	oldestWaiting time.Time         // see RetentionCleaner.OldestWaiting
	problems      []problem.Problem // one for each table that keeps rows because their topic is absent
}

// NewRetentionCleaner returns a cleaner for the tables of o.Rules. The cleaner does nothing until Run is called.
func NewRetentionCleaner(o *Options) *RetentionCleaner {
	c := &RetentionCleaner{
		task: retryingTask{o: o}, o: o, interval: maxRunInterval, turnLength: turnLength,
		lastFullScan: map[catalog.TableName]time.Time{}, scans: map[catalog.TableName]*retentionScan{},
		replicas: replicaLagWatcher{primary: o.Primary},
	}
	c.result.Store(&roundResult{})

	// A short retention needs more frequent scans, or rows would stay much longer than the retention.
	for _, r := range o.Rules {
		if age := cmp.Or(r.Policy.Retention, r.Policy.ArchiveRetention); age > 0 {
			c.interval = min(c.interval, age/2)
		}
	}
	return c
}

// HasWork reports whether any table or archive has a retention.
func (c *RetentionCleaner) HasWork() bool {
	return slices.ContainsFunc(c.o.Rules, func(r outbox.Rule) bool {
		return r.Policy.Retention+r.Policy.ArchiveRetention > 0
	})
}

// Run deletes expired rows until ctx ends, but only while allowed returns true. It returns at once if no table has a
// retention. Failed work is tried again after c.interval.
func (c *RetentionCleaner) Run(ctx context.Context, allowed func() bool) {
	if !c.HasWork() {
		return
	}
	// On return, drop the state and the metrics of all tables.
	defer c.forgetOtherTables(nil)

	// While a possible loss blocks deleting, the gate would refuse every DELETE, so a scan would be wasted.
	worthScanning := func() bool { return allowed() && !c.o.LossHolds() }
	c.task.run(ctx, worthScanning, func(ctx context.Context) error {
		_ = c.cleanUntilDone(ctx, c.o.Rules) // the error is already recorded for Err or Problems
		return backoff.Sleep(ctx, c.interval)
	})
}

// Problems returns a problem for each table that fails, and for each table that keeps expired rows because their topic
// is absent from Kafka. Any goroutine may call it.
func (c *RetentionCleaner) Problems() []problem.Problem {
	failing := c.tableErrors.Problems("cannot apply after_publish.retention to", "its expired rows are not deleted")

	// No scan runs while a possible loss blocks deleting, so the problems about absent topics may be outdated. For
	// example, creating an absent topic again opens a possible loss.
	if c.o.LossHolds() {
		return failing
	}
	return append(failing, c.result.Load().problems...)
}

// Measurement is Measured once a round has visited the tables. Any goroutine may call it.
func (c *RetentionCleaner) Measurement() problem.Measurement {
	return problem.MeasuredIf(c.visitedTables.Load())
}

// OldestWaiting tells how far back retention's unfinished work reaches. Retention has finished with all rows that were
// published before the returned time. The relay uses that time to decide when it can stop checking that the topics of
// earlier rules exist. The result is the zero time until the scans have established a time. Any goroutine may call
// OldestWaiting.
func (c *RetentionCleaner) OldestWaiting() time.Time { return c.result.Load().oldestWaiting }

// Describe adds to st why the cleaner is waiting for the gate, if the wait is long. Any goroutine may call it.
func (c *RetentionCleaner) Describe(st *cleanup.Status) { c.task.wait.addToStatus(st) }

// Err returns an error if the latest round failed, if MySQL refused to delete some rows, or if rows are kept because
// they have no valid published_at. It does not include what Problems returns. Any goroutine may call it.
func (c *RetentionCleaner) Err() error {
	err, undated := c.task.errAfter(1), c.undatedWarning.Load()
	switch {
	case undated == nil:
		return err
	case err == nil:
		return problem.Wrap(errors.New(*undated), verifyUndatedStep)
	}
	return problem.Wrap(fmt.Errorf("%w; %s", err, *undated), verifyUndatedStep)
}

// verifyUndatedStep is the advice for rows without a valid published_at. Those rows may never have been published, and
// retention deletes them once an operator has corrected the time.
var verifyUndatedStep = problem.Run(problem.Find, "before you correct these rows, check that they are in Kafka with",
	"outbox-relay verify --strict")

// cleanUntilDone runs rounds over the tables of rules and their archives, until no scan is left unfinished. It returns
// the error of the last round, or else the errors of the failing tables.
func (c *RetentionCleaner) cleanUntilDone(ctx context.Context, rules outbox.Rules) error {
	defer c.replicas.stop()

	for first := true; ; first = false {
		unfinished, err := c.runRound(ctx, rules, first)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err != nil:
			c.task.recordFailure(err)
		default:
			c.task.recordSuccess()
			c.visitedTables.Store(true)
		}

		// tableErrors.Err(1) includes every table whose latest turn has failed.
		if !unfinished {
			return cmp.Or(err, c.tableErrors.Err(1))
		}
	}
}

// runRound gives each table one turn, so that a table that fails or has many expired rows does not delay the others. If
// first is set, new scans start at once. Otherwise, a table whose scan has ended waits for c.interval before its next
// scan. unfinished reports whether any scan is still in progress. err is the first error of the round, and does not
// include c.tableErrors. If the tables cannot be listed or ctx ends, the previous roundResult stays in place.
func (c *RetentionCleaner) runRound(ctx context.Context, rules outbox.Rules, first bool) (unfinished bool, err error) {
	// All turns share the writer, which connects to the primary on demand. takeTurn sets its evidence for each table.
	w := c.task.newWriter(cleanup.Expired)
	defer w.close()

	// List the tables again in each round, because tables that match a rule's pattern can be created and dropped.
	var targets []retentionTarget
	if err := w.withConnection(ctx, func() error {
		tables, err := rules.Tables(ctx, w.session.Conn, w.session.FoldCase)
		targets = retentionTargets(rules, tables, w.session.FoldCase)
		return err
	}); err != nil {
		return false, err
	}

	c.forgetOtherTables(targets)
	names := make([]catalog.TableName, len(targets))
	for i, target := range targets {
		names[i] = target.name
	}
	// With many idle tables, a round visits only those that have waited longest. A table whose scan is in progress is
	// never idle, so it is never skipped.
	skipped := c.idleTables.TablesToSkip(names)

	var undated string
	result := roundResult{oldestWaiting: time.Now()}
	for _, target := range targets {
		scan := c.scans[target.name]
		if scan == nil {
			scan = &retentionScan{}
			c.scans[target.name] = scan
		}

		// A table is due in the first round, while its scan is in progress, and once the interval since its last scan is
		// over.
		isDue := first || scan.remainingSQL != "" || time.Since(scan.endedAt) >= c.interval
		if isDue && !skipped[target.name] {
			scan.deleted = 0
			c.takeTurn(ctx, w, target, scan)
			// A table is idle if its scan has ended, and this turn deleted nothing and had no error.
			foundNoWork := scan.deleted == 0 && scan.remainingSQL == ""
			c.idleTables.RecordVisit(target.name, foundNoWork && scan.err == nil && !c.tableErrors.Has(target.name))
		}
		if ctx.Err() != nil {
			return false, ctx.Err()
		}

		// Collect the state of each table, even if the table had no turn in this round, so that its problems and its error
		// stay reported. A table's oldestWaiting is zero until a scan has set it, and that makes the result zero too.
		// Archives do not count for oldestWaiting, because their rows are deleted without a check of their topics.
		result.problems = append(result.problems, scan.problems...)
		if target.name == target.outbox && scan.oldestWaiting.Before(result.oldestWaiting) {
			result.oldestWaiting = scan.oldestWaiting
		}
		kept := scan.knownKeptRows()
		c.o.Metrics.retention.setKept(target.name, kept)
		unfinished = unfinished || scan.remainingSQL != ""
		err, undated = cmp.Or(err, scan.err, kept.refusalError(target.name)),
			cmp.Or(undated, kept.undatedWarning(target.name))
	}

	c.result.Store(&result)
	if undated == "" {
		c.undatedWarning.Store(nil)
	} else if c.undatedWarning.Swap(&undated) == nil { // log only when the warning first appears
		c.o.Logger.Warn("retention keeps rows without a valid time of publishing", "detail", undated)
	}
	return unfinished, err
}

// takeTurn continues the scan of one table, or starts a new scan, for about c.turnLength at most. It records an error
// of that table in c.tableErrors, and any other error, such as a lost connection, in scan.err.
func (c *RetentionCleaner) takeTurn(ctx context.Context, w *writer, target retentionTarget, scan *retentionScan) {
	// withTable passes the definition of the outbox table, from which an archive's definition is derived. If the outbox
	// table is gone, withTable does not call the function, and returns false without an error. The evidence tells the gate
	// why the rows may be deleted.
	exists, err := w.withTable(ctx, target.outbox, func(t *Table) (err error) {
		s := retentionTurn{c: c, w: w, t: t, retentionScan: scan}
		if target.name != target.outbox { // the target is an archive
			w.evidence = cleanup.Archived
			if s.t, err = t.describeArchive(ctx, w.session.Conn, target.retention); err != nil {
				return err
			}
		} else {
			w.evidence = cleanup.Expired
			s.filter = newRuleFilter(w, t)
			defer s.filter.close()
		}
		return s.run(ctx)
	})

	// After an error, or if the table is gone, discard the scan. The table's primary key may have changed, which would
	// make the scan's position invalid. Setting endedAt keeps the following rounds from retrying the table at once.
	if ctx.Err() == nil && (err != nil || !exists) {
		*scan = retentionScan{endedAt: time.Now(), pace: scan.pace}
	}

	scan.err = nil
	switch {
	case err == nil:
		c.tableErrors.Recovered(target.name)
		if scan.remainingSQL == "" {
			c.o.Metrics.retention.setLag(target.name, 0)
		}
	// isTableError also asks the primary whether it is still writable, to rule out a failure of the whole server.
	case w.isTableError(ctx, err):
		c.o.Metrics.Failures.Inc()
		// Failed records the attempt, and returns true only once, when the table becomes a problem.
		if c.tableErrors.Failed(target.name, err) {
			c.o.Logger.Warn("cannot apply retention to a table; retrying", trouble.LogAttrs(target.name, err)...)
		}
	default:
		scan.err = err
	}
}

// forgetOtherTables drops the state and the metrics of all tables but targets.
func (c *RetentionCleaner) forgetOtherTables(targets []retentionTarget) {
	gone := maps.Clone(c.scans)
	for _, target := range targets {
		delete(gone, target.name)
	}

	for name := range gone {
		delete(c.scans, name)
		delete(c.lastFullScan, name)
		c.tableErrors.Recovered(name)
		c.o.Metrics.retention.forget(name)
	}
}
