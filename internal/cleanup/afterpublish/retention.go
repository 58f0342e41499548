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
	// maxPassInterval is the longest wait between passes.
	maxPassInterval = time.Minute
	// turnLength is how long one table is cleaned while the others wait.
	turnLength = 10 * time.Second
)

// Cleaner deletes or archives the published rows whose retention has passed. It keeps no durable state.
type Cleaner struct {
	task     task
	o        *Options
	interval time.Duration // between passes
	turn     time.Duration
	result   atomic.Pointer[roundResult] // never nil
	undated  atomic.Pointer[string]      // the warning about rows without a valid time

	complete map[binlog.TableName]time.Time // when each table was last scanned to its end
	walks    map[binlog.TableName]*walk
	rota     Rota
	failing  trouble.Tables
	replicas replicaWatch
}

// roundResult is what other goroutines see of the walks.
type roundResult struct {
	oldest time.Time // see walk
	listed []problem.Problem
}

// NewCleaner starts nothing.
func NewCleaner(o *Options) *Cleaner {
	c := &Cleaner{
		task: task{o: o}, o: o, interval: maxPassInterval, turn: turnLength,
		complete: map[binlog.TableName]time.Time{}, walks: map[binlog.TableName]*walk{},
		replicas: replicaWatch{primary: o.Primary},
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
func (c *Cleaner) HasWork() bool {
	return slices.ContainsFunc(c.o.Rules, func(r outbox.Rule) bool {
		return r.Policy.Retention+r.Policy.ArchiveRetention > 0
	})
}

// Run cleans, whenever allowed returns true, until ctx ends. It returns at once if no table has a retention.
func (c *Cleaner) Run(ctx context.Context, allowed func() bool) {
	if !c.HasWork() {
		return
	}
	defer c.forget(nil)
	worthScanning := func() bool { return allowed() && !c.o.LossHolds() }
	c.task.run(ctx, worthScanning, func(ctx context.Context) error {
		_ = c.pass(ctx, c.o.Rules) // it has recorded the error
		return backoff.Sleep(ctx, c.interval)
	})
}

// Problems returns the tables that cannot be cleaned. Any goroutine may call it.
func (c *Cleaner) Problems() []problem.Problem {
	failing := c.failing.Problems("cannot apply after_publish.retention to", "its expired rows are not deleted")
	if c.o.LossHolds() { // nothing is scanned, and the topic of the kept rows may be back
		return failing
	}
	return append(failing, c.result.Load().listed...)
}

// OldestWaiting returns a time before the publishing of every row that waits or was kept. Any goroutine may call it.
func (c *Cleaner) OldestWaiting() time.Time { return c.result.Load().oldest }

// Describe adds a long wait to a status. Any goroutine may call it.
func (c *Cleaner) Describe(st *cleanup.Status) { c.task.wait.describe(st) }

// Err returns why the last pass failed or had to keep rows, apart from Problems, or nil. Any goroutine may call it.
func (c *Cleaner) Err() error {
	err, undated := c.task.err(1), c.undated.Load()
	switch {
	case undated == nil:
		return err
	case err == nil:
		return problem.Wrap(errors.New(*undated), verifyUndated)
	}
	return problem.Wrap(fmt.Errorf("%w; %s", err, *undated), verifyUndated)
}

var verifyUndated = problem.Run(problem.Find, "before you correct these rows, check that they are in Kafka with",
	"outbox-relay verify --strict")

// pass cleans the tables of rules, and their archives, until none has expired rows left.
func (c *Cleaner) pass(ctx context.Context, rules outbox.Rules) error {
	defer c.replicas.stop()
	for first := true; ; first = false {
		unfinished, err := c.round(ctx, rules, first)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err != nil:
			c.task.failed(err)
		default:
			c.task.succeeded()
		}
		if !unfinished {
			return cmp.Or(err, c.failing.Err(1))
		}
	}
}

// round gives each table a turn, so that one that fails or has a backlog does not hold up the others. After the first
// round, a table that has finished waits for the interval.
func (c *Cleaner) round(ctx context.Context, rules outbox.Rules, first bool) (unfinished bool, err error) {
	w := c.task.writer(cleanup.Expired)
	defer w.close()
	var targets []target
	if err := w.do(ctx, func() error {
		tables, err := rules.Tables(ctx, w.session.Conn, w.session.FoldCase)
		targets = targetsOf(rules, tables, w.session.FoldCase)
		return err
	}); err != nil {
		return false, err
	}
	c.forget(targets)
	names := make([]binlog.TableName, len(targets))
	for i, to := range targets {
		names[i] = to.name
	}
	resting := c.rota.Resting(names)
	var undated string
	result := roundResult{oldest: time.Now()}
	for _, to := range targets {
		k := c.walks[to.name]
		if k == nil {
			k = &walk{}
			c.walks[to.name] = k
		}
		isDue := first || k.after != "" || time.Since(k.ended) >= c.interval
		if isDue && !resting[to.name] {
			k.deleted = 0
			c.takeTurn(ctx, w, to, k)
			foundNoWork := k.deleted == 0 && k.after == ""
			c.rota.Visited(to.name, foundNoWork && k.err == nil && !c.failing.Has(to.name))
		}
		if ctx.Err() != nil {
			return false, ctx.Err()
		}
		result.listed = append(result.listed, k.listed...)
		if to.name == to.outbox && k.oldest.Before(result.oldest) {
			result.oldest = k.oldest
		}
		kept := k.kept()
		c.o.Metrics.retention.setKept(to.name, kept)
		unfinished = unfinished || k.after != ""
		err, undated = cmp.Or(err, k.err, kept.refusal(to.name)), cmp.Or(undated, kept.undatedWarning(to.name))
	}
	c.result.Store(&result)
	if undated == "" {
		c.undated.Store(nil)
	} else if c.undated.Swap(&undated) == nil {
		c.o.Logger.Warn("retention keeps rows without a valid time of publishing", "detail", undated)
	}
	return unfinished, err
}

func (c *Cleaner) takeTurn(ctx context.Context, w *writer, to target, k *walk) {
	exists, err := w.withTable(ctx, to.outbox, func(t *Table) (err error) {
		s := sweep{c: c, w: w, t: t, walk: k}
		if to.name != to.outbox {
			w.evidence = cleanup.Archived
			if s.t, err = t.describeArchive(ctx, w.session.Conn, to.retention); err != nil {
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
		*k = walk{ended: time.Now(), pace: k.pace} // the key may have changed
	}
	k.err = nil
	switch {
	case err == nil:
		c.failing.Recovered(to.name)
		if k.after == "" {
			c.o.Metrics.retention.setLag(to.name, 0)
		}
	case w.isTableError(ctx, err):
		c.o.Metrics.Failures.Inc()
		if c.failing.Failed(to.name, err) {
			c.o.Logger.Warn("cannot apply retention to a table; retrying", trouble.LogAttrs(to.name, err)...)
		}
	default:
		k.err = err
	}
}

// forget drops the state and the metrics of all tables but targets.
func (c *Cleaner) forget(targets []target) {
	gone := maps.Clone(c.walks)
	for _, to := range targets {
		delete(gone, to.name)
	}
	for name := range gone {
		delete(c.walks, name)
		delete(c.complete, name)
		c.failing.Recovered(name)
		c.o.Metrics.retention.forget(name)
	}
}
