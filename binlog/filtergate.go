package binlog

import (
	"fmt"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/support/backoff"
)

// gateInterval is the minimum time between two checks of the gate. It bounds both the load on a replica and the delay
// that the gate adds to a row.
const gateInterval = 20 * time.Millisecond

// filterGate holds a replicated transaction back until its server has been seen without a filter after applying it.
// A filter can be set between two periodic checks, and the binlog shows no trace of the rows that it drops. One check
// admits everything that the server has executed by then, so a backlog passes without waiting.
type filterGate struct {
	monitor    *monitor
	report     *servercheck.Report
	group      gtid.UUID // the server's replication group, whose transactions cannot be filtered
	beforeWait func()
	admitted   *gtid.Set
	checked    time.Time
}

// newFilterGate returns nil if the server does not show its filters. The monitor must not have started.
func newFilterGate(m *monitor, beforeWait func()) *filterGate {
	report := m.report
	if !report.CanRecheckFilters() {
		return nil
	}
	group, _ := gtid.ParseUUID(report.Group) // zero without a group
	return &filterGate{monitor: m, report: report, group: group, beforeWait: beforeWait, admitted: m.server.Executed}
}

// admit blocks until the transaction may be read. Its errors are transient: the next connect checks the server.
func (g *filterGate) admit(id gtid.GTID) error {
	if id.UUID == g.group || g.admitted.Contains(id) {
		return nil
	}
	g.beforeWait()
	m := g.monitor
	if err := backoff.Sleep(m.ctx, gateInterval-time.Since(g.checked)); err != nil {
		return err
	}
	g.checked = time.Now()
	if err := m.use(g.check); err != nil {
		m.endDump(fmt.Errorf("checking the replication filters: %w", err))
		return m.ctx.Err()
	}
	return nil
}

func (g *filterGate) check(c *Conn) error {
	m := g.monitor
	executed, err := c.Executed(m.ctx, queryTimeout)
	if err != nil {
		return err
	}
	findings, err := g.report.RecheckFilters(servercheck.On(c.base()))
	if err != nil {
		return err
	}
	if err := m.health.reject(m.server, findings, true); err != nil {
		return err
	}
	g.admitted = executed
	return nil
}
