package poll

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/labels"
	"outbox-relay/internal/table/rowscan"
)

// This file measures how many rows are pending, failed or in an unknown state, in both modes. The queries run on the
// application's primary, so they use an index, stop at countLimit, and become rarer when they are slow or nothing
// changes.

const (
	// countLimit is where counting stops, so that its cost does not grow with the table.
	countLimit = 100_000
	// restFactor limits the load of a periodic search: the pause after it is this many times as long as the search.
	restFactor = 20
	// steadyRounds is the number of unchanged measurements after which Run waits steadyRounds intervals instead of one.
	steadyRounds = 3
	// maxLayouts is the number of tables above which the layouts of idle tables are not kept, to save memory.
	maxLayouts = 50
	// backlogConnLife limits how long a connection is used, because the address may come to lead to another server.
	backlogConnLife = 5 * time.Minute
)

var (
	pendingDesc = tableDesc("outbox_relay_pending_rows",
		"Rows due to be marked or deleted; counted up to 100,000."+seeLag)
	failedDesc  = tableDesc("outbox_relay_failed_rows", "Rows marked as failed; counted up to 100,000.")
	unknownDesc = tableDesc("outbox_relay_unknown_rows", "Rows in no state that the relay knows; counted up to 100,000.")
	oldestDesc  = tableDesc("outbox_relay_oldest_pending_seconds",
		"Age of the first due pending row; 0 without one."+seeLag)
)

const seeLag = " Under a delayed delete an outage does not raise it; see outbox_relay_lag_seconds."

func tableDesc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, []string{"table"}, nil)
}

// series identifies one metric of one table.
type series struct {
	desc  *prometheus.Desc
	table string
}

// Backlog measures the tables whose rows are marked or deleted, and exports the results as metrics. A value that cannot
// be measured is absent, rather than zero.
type Backlog struct {
	opts   Options
	labels labels.Bounded                     // belongs to Run
	values atomic.Pointer[map[series]float64] // the last measurement, for Collect

	// mu guards the four fields below, from which Stale finds leftover rows.
	mu       sync.Mutex
	first    map[string]firstPending // by table
	behindAt time.Time               // when the relay was last known not to be caught up
	rounds   int                     // the number of measurements since behindAt
	latest   problem.Measurement     // Due before the first measurement, and Unmeasured after one that has failed

	// These fields belong to Run.
	conn       *conn
	opened     time.Time // when conn was opened
	tables     map[catalog.TableName]*tableBacklog
	idleTables afterpublish.IdleTables
}

// NewBacklog returns a collector that is empty until Run.
func NewBacklog(o Options) *Backlog { return &Backlog{opts: o, labels: labels.Bounded{Limit: 1000}} }

// Describe implements prometheus.Collector.
func (*Backlog) Describe(ch chan<- *prometheus.Desc) {
	ch <- pendingDesc
	ch <- failedDesc
	ch <- unknownDesc
	ch <- oldestDesc
}

// Collect implements prometheus.Collector. It does no I/O.
func (b *Backlog) Collect(ch chan<- prometheus.Metric) {
	if values := b.values.Load(); values != nil {
		for s, v := range *values {
			ch <- prometheus.MustNewConstMetric(s.desc, prometheus.GaugeValue, v, s.table)
		}
	}
}

// Run measures at most once per interval until ctx ends. It may then be called again.
func (b *Backlog) Run(ctx context.Context, interval time.Duration) {
	defer b.values.Store(nil)
	defer func() { b.recordFirstPending(nil, problem.Due, time.Now()) }()
	defer b.disconnect()

	unchanged, failing := 0, false // both describe the latest measurements
	for ctx.Err() == nil {
		started, values := time.Now(), map[series]float64{}
		err := b.measure(ctx, values)
		before := b.values.Swap(&values)
		b.recordFirstPending(values, problem.MeasuredIf(err == nil), time.Now())

		unchanged++
		if before == nil || err != nil || !maps.Equal(*before, values) {
			unchanged = 0
		}
		rest := max(interval, min(restFactor*time.Since(started), 12*interval))
		if unchanged >= steadyRounds {
			rest = max(rest, steadyRounds*interval)
		}

		if err != nil {
			b.disconnect()
			if !failing && ctx.Err() == nil {
				b.opts.Logger.Warn("cannot measure the backlog; retrying", "err", err.Error())
			}
		}
		failing = err != nil
		_ = backoff.Sleep(ctx, rest)
	}
}

func (b *Backlog) disconnect() {
	b.conn.close()
	b.conn = nil
}

// measure adds the backlog of every table to values. After an error in one table, it continues with the others unless
// the connection is broken, and returns the first error.
func (b *Backlog) measure(ctx context.Context, values map[series]float64) (err error) {
	if b.conn != nil && time.Since(b.opened) > backlogConnLife {
		b.disconnect()
	}
	if b.conn == nil {
		if b.conn, err = b.opts.connectReader(ctx); err != nil {
			return err
		}
		b.opened = time.Now()
	}
	if err := b.conn.Confirm(ctx); err != nil {
		return err
	}

	names, err := b.opts.tables(ctx, b.conn)
	known, resting := b.tables, b.idleTables.TablesToSkip(names)
	b.tables = map[catalog.TableName]*tableBacklog{}
	for _, name := range names {
		m := cmp.Or(known[name], &tableBacklog{})
		if !resting[name] { // a table that is skipped keeps its last values
			failed := b.measureTable(ctx, name, m)
			b.idleTables.RecordVisit(name, failed == nil && m.values[pendingDesc] == 0)
			if failed != nil {
				err = cmp.Or(err, fmt.Errorf("table %s: %w", name, failed))
				if mysqlconn.Broken(failed) {
					break
				}
			}
		}
		if len(names) > maxLayouts && m.values[pendingDesc] == 0 {
			m.layout = nil
		}
		b.tables[name] = m
		m.addTo(values, b.labels.Of(name.Schema+"."+name.Name))
	}
	return err
}

// tableBacklog is the last measurement of one table.
type tableBacklog struct {
	layout *layout // may be nil
	values map[*prometheus.Desc]float64
}

// addTo adds the table's values to those of a label. Tables share a label once there are too many of them.
func (m *tableBacklog) addTo(values map[series]float64, label string) {
	for desc, value := range m.values {
		if s := (series{desc, label}); desc == oldestDesc {
			values[s] = max(values[s], value)
		} else {
			values[s] += value
		}
	}
}

// measureTable replaces the values of m.
func (b *Backlog) measureTable(ctx context.Context, name catalog.TableName, m *tableBacklog) (err error) {
	m.values = map[*prometheus.Desc]float64{}
	if m.layout == nil || m.layout.checkUnaltered(ctx, b.conn) != nil {
		if m.layout, err = b.opts.describe(ctx, b.conn, name); err != nil {
			return err
		}
	}

	l := m.layout
	if l.startsWithSentRow {
		m.layout = nil // describe the table again next time, to notice when the sent rows are gone
		return nil
	}

	l.index = l.backlogIndex()
	counted := map[*prometheus.Desc]struct{ condition, among string }{
		pendingDesc: {"TRUE", l.unpublishedSQL()}, failedDesc: {l.Failed(), l.MayHaveFailed()},
		unknownDesc: {"TRUE", l.unknownSQL()},
	}
	// With a delayed delete, published rows stay pending until their delay is over, so their count is no backlog.
	if l.Policy.Delay > 0 {
		delete(counted, pendingDesc)
		delete(counted, unknownDesc)
		b.addOverdue(l, m)
	}
	if l.index.name == "" { // every measurement would read the whole table
		return nil
	}

	for desc, rows := range counted {
		n, err := l.count(ctx, b.conn, rows.condition, rows.among)
		if err != nil {
			return err
		}
		m.values[desc] = float64(n)
	}
	if l.Policy.Delay > 0 {
		m.values[unknownDesc] = 0 // see uncountedFinding
		return nil
	}
	age, known, err := b.opts.oldestAge(ctx, b.conn, l)
	if known {
		m.values[oldestDesc] = age.Seconds()
	}
	return err
}

// addOverdue measures a table with a delayed delete. A row's age counts from the end of its delay.
func (b *Backlog) addOverdue(l *layout, m *tableBacklog) {
	if b.opts.Overdue == nil {
		return
	}
	rows, oldest, known := b.opts.Overdue(l.Name)
	if known {
		m.values[pendingDesc] = float64(min(rows, countLimit))
	}
	if known && rows == 0 {
		m.values[oldestDesc] = 0
	} else if !oldest.IsZero() {
		m.values[oldestDesc] = max(time.Since(oldest)-l.Policy.Delay, 0).Seconds()
	}
}

// count returns the number of rows that meet both conditions. among selects rows by status, through the index, and only
// the first countLimit of those rows are examined. Without an index, count searches the whole table, and stops once it
// has found countLimit rows.
func (l *layout) count(ctx context.Context, c *conn, condition, among string) (int, error) {
	if l.index.name == "" {
		return rowscan.Count(ctx, c.Conn, l.Described, l.filtered(among, "("+condition+")"), countLimit, nil)
	}
	const query = "SELECT COALESCE(SUM(met), 0) FROM (SELECT (%s) AS met%s LIMIT %d) counted"
	text, err := c.Query(ctx, statementTimeout, fmt.Sprintf(query, condition, l.searchClause(among), countLimit))
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(text)
}
