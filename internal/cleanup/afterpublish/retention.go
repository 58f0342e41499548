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

	"outbox-relay/binlog"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/trouble"
)

const (
	// maxRunInterval is the longest wait between passes.
	maxRunInterval = time.Minute
	// turnLength is how long one table is cleaned while the others wait.
	turnLength = 10 * time.Second
)

// RetentionCleaner deletes or archives the published rows whose retention has passed. It keeps no durable state.
type RetentionCleaner struct {
	task           retryingTask
	o              *Options
	interval       time.Duration // between passes
	turnLength     time.Duration
	result         atomic.Pointer[roundResult] // never nil
	undatedWarning atomic.Pointer[string]      // the warning about rows without a valid time

	lastFullScan map[binlog.TableName]time.Time // when each table was last scanned to its end
	scans        map[binlog.TableName]*retentionScan
	idleTables   IdleTables
	tableErrors  trouble.Tables
	replicas     replicaLagWatcher
}

// roundResult is what other goroutines see of the walks.
type roundResult struct {
	oldestWaiting time.Time // see walk
	problems      []problem.Problem
}

// NewRetentionCleaner starts nothing.
func NewRetentionCleaner(o *Options) *RetentionCleaner {
	c := &RetentionCleaner{
		task: retryingTask{o: o}, o: o, interval: maxRunInterval, turnLength: turnLength,
		lastFullScan: map[binlog.TableName]time.Time{}, scans: map[binlog.TableName]*retentionScan{},
		replicas: replicaLagWatcher{primary: o.Primary},
	}
	c.result.Store(&roundResult{})
	for _, r := range o.Rules {
		if age := cmp.Or(r.Policy.Retention, r.Policy.ArchiveRetention); age > 0 {
			c.interval = min(c.interval, age/2)
		}
	}
	return c
}

// HasWork reports whether any table has a retention.
func (c *RetentionCleaner) HasWork() bool {
	return slices.ContainsFunc(c.o.Rules, func(r outbox.Rule) bool {
		return r.Policy.Retention+r.Policy.ArchiveRetention > 0
	})
}

// Run cleans, whenever allowed returns true, until ctx ends. It returns at once if no table has a retention.
func (c *RetentionCleaner) Run(ctx context.Context, allowed func() bool) {
	if !c.HasWork() {
		return
	}
	defer c.forgetOtherTables(nil)
	worthScanning := func() bool { return allowed() && !c.o.LossHolds() }
	c.task.run(ctx, worthScanning, func(ctx context.Context) error {
		_ = c.cleanUntilDone(ctx, c.o.Rules) // it has recorded the error
		return backoff.Sleep(ctx, c.interval)
	})
}

// Problems returns the tables that cannot be cleaned. Any goroutine may call it.
func (c *RetentionCleaner) Problems() []problem.Problem {
	failing := c.tableErrors.Problems("cannot apply after_publish.retention to", "its expired rows are not deleted")
	if c.o.LossHolds() { // nothing is scanned, and the topic of the kept rows may be back
		return failing
	}
	return append(failing, c.result.Load().problems...)
}

// OldestWaiting returns a time before the publishing of every row that waits or was kept. Any goroutine may call it.
func (c *RetentionCleaner) OldestWaiting() time.Time { return c.result.Load().oldestWaiting }

// Describe adds a long wait to a status. Any goroutine may call it.
func (c *RetentionCleaner) Describe(st *cleanup.Status) { c.task.wait.addToStatus(st) }

// Err returns why the last pass failed or had to keep rows, apart from Problems, or nil. Any goroutine may call it.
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

var verifyUndatedStep = problem.Run(problem.Find, "before you correct these rows, check that they are in Kafka with",
	"outbox-relay verify --strict")

// cleanUntilDone cleans the tables of rules, and their archives, until none has expired rows left.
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
		}
		if !unfinished {
			return cmp.Or(err, c.tableErrors.Err(1))
		}
	}
}

// runRound gives each table a turn, so that one that fails or has a backlog does not hold up the others. After the first
// round, a table that has finished waits for the interval.
func (c *RetentionCleaner) runRound(ctx context.Context, rules outbox.Rules, first bool) (unfinished bool, err error) {
	w := c.task.newWriter(cleanup.Expired)
	defer w.close()
	var targets []retentionTarget
	if err := w.withConnection(ctx, func() error {
		tables, err := rules.Tables(ctx, w.session.Conn, w.session.FoldCase)
		targets = retentionTargets(rules, tables, w.session.FoldCase)
		return err
	}); err != nil {
		return false, err
	}
	c.forgetOtherTables(targets)
	names := make([]binlog.TableName, len(targets))
	for i, target := range targets {
		names[i] = target.name
	}
	skipped := c.idleTables.TablesToSkip(names)
	var undated string
	result := roundResult{oldestWaiting: time.Now()}
	for _, target := range targets {
		scan := c.scans[target.name]
		if scan == nil {
			scan = &retentionScan{}
			c.scans[target.name] = scan
		}
		isDue := first || scan.remainingSQL != "" || time.Since(scan.endedAt) >= c.interval
		if isDue && !skipped[target.name] {
			scan.deleted = 0
			c.takeTurn(ctx, w, target, scan)
			foundNoWork := scan.deleted == 0 && scan.remainingSQL == ""
			c.idleTables.RecordVisit(target.name, foundNoWork && scan.err == nil && !c.tableErrors.Has(target.name))
		}
		if ctx.Err() != nil {
			return false, ctx.Err()
		}
		result.problems = append(result.problems, scan.problems...)
		if target.name == target.outbox && scan.oldestWaiting.Before(result.oldestWaiting) {
			result.oldestWaiting = scan.oldestWaiting
		}
		kept := scan.knownKeptRows()
		c.o.Metrics.retention.setKept(target.name, kept)
		unfinished = unfinished || scan.remainingSQL != ""
		err, undated = cmp.Or(err, scan.err, kept.refusalError(target.name)), cmp.Or(undated, kept.undatedWarning(target.name))
	}
	c.result.Store(&result)
	if undated == "" {
		c.undatedWarning.Store(nil)
	} else if c.undatedWarning.Swap(&undated) == nil {
		c.o.Logger.Warn("retention keeps rows without a valid time of publishing", "detail", undated)
	}
	return unfinished, err
}

func (c *RetentionCleaner) takeTurn(ctx context.Context, w *writer, target retentionTarget, scan *retentionScan) {
	exists, err := w.withTable(ctx, target.outbox, func(t *Table) (err error) {
		s := retentionTurn{c: c, w: w, t: t, retentionScan: scan}
		if target.name != target.outbox {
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
	if ctx.Err() == nil && (err != nil || !exists) {
		*scan = retentionScan{endedAt: time.Now(), pace: scan.pace} // the key may have changed
	}
	scan.err = nil
	switch {
	case err == nil:
		c.tableErrors.Recovered(target.name)
		if scan.remainingSQL == "" {
			c.o.Metrics.retention.setLag(target.name, 0)
		}
	case w.isTableError(ctx, err):
		c.o.Metrics.Failures.Inc()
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
