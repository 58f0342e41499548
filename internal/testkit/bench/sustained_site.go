package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"outbox-relay/internal/support/backoff"
)

const (
	readingInterval = 250 * time.Millisecond
	// emptyTimeout is how long the rows of one attempt may take to go.
	emptyTimeout = 2 * time.Minute
)

// sustainedSite is a keeper at work on its own MySQL server.
type sustainedSite struct {
	keeper

	s       *servers
	db      *sql.DB
	process *child   // nil for the limit
	records *watcher // likewise

	transactions atomic.Int64 // that were begun in all attempts
	commits      *commitLog   // of the present attempt
	lastRate     int          // of the previous one
}

// open starts the keeper, and returns once it publishes. The caller calls close, also after an error.
func (x *sustainedSite) open(ctx context.Context) (err error) {
	if x.s.Workload, err = workloadNamed("mixed"); err != nil {
		return err
	}
	x.s.Workload.Rows, x.s.Workload.newKey = math.MaxInt, x.newKey
	if x.db, err = x.s.open(); err != nil {
		return err
	}
	x.db.SetMaxIdleConns(2 * writers)
	if err := createTables(ctx, x.db); err != nil || x.start == nil {
		return err
	}

	prefix := fmt.Sprintf("sustained-%d.", time.Now().UnixMilli())
	topic := prefix + aggregateType
	if err := x.s.createTopic(topic, x.s.Workload.Partitions); err != nil {
		return err
	}
	if x.records, err = newWatcher(ctx, x.s, topic, x.s.Workload.Partitions); err != nil {
		return err
	}
	if x.process, err = x.start(ctx, x.s, prefix); err != nil {
		return err
	}
	x.process.noPeak.Store(true)

	if x.relay != nil {
		return x.relay.awaitVerified(ctx, x.process, 0)
	}
	if err := x.s.awaitLastRow(ctx, topic, x.process); err != nil {
		return err
	}
	_, err = x.db.ExecContext(ctx, "DELETE FROM "+outboxOfBench)
	return err
}

func (x *sustainedSite) close() error {
	var all []error
	if x.process != nil {
		all = append(all, x.process.stop())
	}
	if x.records != nil {
		x.records.close()
		all = append(all, x.s.deleteTopic(x.records.topic))
	}
	if x.db != nil {
		all = append(all, x.db.Close())
	}
	if x.s != nil {
		all = append(all, x.s.Close())
	}
	return errors.Join(all...)
}

// warmUp writes until Kafka and Debezium have compiled most of their code.
func (x *sustainedSite) warmUp(ctx context.Context, limit int) error {
	x.lastRate = limit
	return x.s.untilCompiled(x.process, func() error {
		_, err := x.attempt(ctx, offer{filling: x.lastRate, limit: limit}, shortDelay)
		return err
	})
}

// attempt runs a load, and then waits until each row has been through each stage exactly once.
func (x *sustainedSite) attempt(ctx context.Context, o offer, counted time.Duration) (*attempt, error) {
	ctx, cancel := context.WithTimeout(ctx, x.retention+counted+emptyTimeout)
	defer cancel()

	if err := x.s.tellDebezium(ctx, "resume"); err != nil {
		return nil, err
	}
	a, err := x.load(ctx, o, counted)
	if err != nil {
		return nil, err
	}
	x.lastRate = int(a.rate(written))
	if err := x.awaitEmpty(ctx, a.before); err != nil {
		return nil, err
	}

	// An idle Debezium polls, and InnoDB purges the rows later. Neither must slow the next contestant.
	mysql := &servers{Pids: []int{x.s.mysql.Pid()}}
	return a, errors.Join(x.s.tellDebezium(ctx, "pause"), mysql.rest(ctx))
}

// load writes until it has settled, and then for the counted time. It ends early if a backlog has become too long.
func (x *sustainedSite) load(ctx context.Context, o offer, counted time.Duration) (*attempt, error) {
	x.commits = &commitLog{}
	before, err := x.read(ctx, reading{})
	if err != nil {
		return nil, err
	}

	a, began := &attempt{retention: x.retention, before: before}, time.Now()
	group, work := errgroup.WithContext(ctx)
	ended := make(chan struct{})
	group.Go(func() error {
		defer close(ended)
		for backoff.Sleep(work, readingInterval) == nil {
			at := time.Since(began)
			r, err := x.read(work, before)
			r.at = at
			a.readings = append(a.readings, r)
			if err != nil || at >= a.settling()+counted || a.overrun() != "" {
				return err
			}
		}
		return work.Err()
	})
	var turn atomic.Int64
	for range writers {
		group.Go(func() error { return x.write(work, o, began, &turn, ended) })
	}
	if x.relay == nil {
		expired := func() int { return x.commits.olderThan(x.retention) * x.s.Workload.PerTx }
		group.Go(func() error { return x.s.runJob(work, x.highRate, expired, ended) })
	}
	return a, group.Wait()
}

// write commits each transaction at its time, or as soon after it as it can. The writers share turn.
func (x *sustainedSite) write(
	ctx context.Context, o offer, began time.Time, turn *atomic.Int64, ended <-chan struct{},
) error {
	w := x.s.Workload
	for !isClosed(ended) {
		time.Sleep(time.Until(began.Add(o.due(turn.Add(int64(w.PerTx)), x.retention))))
		if _, err := x.db.ExecContext(ctx, w.transaction(int(x.transactions.Add(1)))); err != nil {
			return err
		}
		x.commits.add()
	}
	return nil
}

// read counts the rows since an earlier reading.
func (x *sustainedSite) read(ctx context.Context, before reading) (r reading, err error) {
	perTx := x.s.Workload.PerTx
	r.rows[written] = int64(x.commits.olderThan(0) * perTx)

	r.rows[published] = r.rows[written]
	if x.process != nil {
		if isClosed(x.process.done) {
			return r, fmt.Errorf("it has ended: %w", x.process.err)
		}
		records, err := x.records.records()
		if err != nil {
			return r, err
		}
		r.rows[published] = records - before.rows[published]
		r.late[published] = x.commits.ageAfter(int(r.rows[published]) / perTx)
	}

	r.rows[audited] = r.rows[published]
	if x.relay != nil {
		audit, err := x.relay.auditStatus(ctx)
		if err != nil {
			return r, err
		}
		if audit.Missing+audit.Unknown > 0 {
			return r, fmt.Errorf("the audit reports: %s", audit.Summary)
		}
		r.rows[audited] = audit.Checked - before.rows[audited]
	}

	const counters = "SELECT SUM(`COUNT` * (NAME = 'dml_deletes')), SUM(`COUNT` * (NAME = 'buffer_pages_read')), " +
		"SUM(`COUNT` * (NAME = 'buffer_pages_written')) FROM information_schema.INNODB_METRICS"
	if err := x.db.QueryRowContext(ctx, counters).Scan(&r.rows[deleted], &r.pagesRead, &r.pagesWritten); err != nil {
		return r, err
	}
	r.rows[deleted] -= before.rows[deleted]
	r.late[deleted] = x.commits.ageAfter(int(r.rows[deleted])/perTx) - x.retention

	r.cpu, err = x.s.spent(ctx, x.db, x.process)
	return r, err
}

func (x *sustainedSite) awaitEmpty(ctx context.Context, before reading) error {
	if x.relay == nil {
		// Unlogged, or the program would read these rows during its next attempt.
		const deleteRest = "SET sql_log_bin = 0; DELETE FROM " + outboxOfBench + "; SET sql_log_bin = 1"
		if _, err := x.db.ExecContext(ctx, deleteRest); err != nil {
			return err
		}
	}

	for {
		r, err := x.read(ctx, before)
		if err != nil {
			return err
		}
		all := r.rows[written]
		if r.rows[published] == all && r.rows[audited] >= all && r.rows[deleted] == all {
			return nil
		}
		if err := backoff.Sleep(ctx, readingInterval); err != nil {
			return fmt.Errorf("the rows that were written, published, audited and deleted are %v: %w", r.rows, err)
		}
	}
}
