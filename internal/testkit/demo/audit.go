package main

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// hideRow writes a row that the binlog does not show, and waits until the audit names it.
func (p *play) hideRow(ctx context.Context) error {
	s := p.screen
	s.stage("The relay's own audit, and a row that is written with sql_log_bin=0")
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var st status
	await := func(ok func() bool) error {
		return sandbox.Poll(ctx, func() (_ bool, err error) {
			st, err = p.daemon.status(ctx)
			return ok(), err
		})
	}
	begun := time.Now()
	if err := await(func() bool { return st.Audit.Through.After(begun) }); err != nil || len(st.PossibleLosses) > 0 {
		return fmt.Errorf("the audit has not verified the rows: %+v, %v", st, err)
	}
	s.note("so far the audit says: %s", s.paint(green, st.Audit.Summary))

	id, err := p.insertUnlogged(ctx)
	if err != nil {
		return err
	}
	s.note("row %d is in the table, and not in the binlog", id)
	begun = time.Now()
	err = await(func() bool { return len(st.PossibleLosses) > 0 })
	if err != nil || !strings.Contains(st.PossibleLosses[0].Message, fmt.Sprintf(" id %d ", id)) {
		return fmt.Errorf("the audit has not named row %d: %+v, %v", id, st, err)
	}
	found, _, _ := strings.Cut(st.PossibleLosses[0].Message, ";")
	s.note("%.1f s later, %s", time.Since(begun).Seconds(), s.paint(red, found))
	fix := exec.CommandContext(ctx, p.daemon.binary, "fix", "--yes", "--config", p.daemon.config())
	out, err := fix.CombinedOutput()
	if err != nil {
		return fmt.Errorf("fix has not published row %d: %w: %s", id, err, out)
	}
	s.note("outbox-relay status lists that problem, and outbox-relay fix ends it:")
	s.print(s.paint(dim, indent(string(out))))
	return nil
}

func (p *play) insertUnlogged(ctx context.Context) (id int64, err error) {
	conn, err := p.servers.db.Conn(ctx)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	if _, err := conn.ExecContext(ctx, "SET sql_log_bin = 0"); err != nil {
		return 0, err
	}
	result, err := conn.ExecContext(ctx, `INSERT INTO outbox_events
		(aggregate_type, aggregate_id, event_type, payload, idempotency_key) VALUES ('order', 0, 'Hidden', '{}', 'hidden')`)
	if err != nil {
		return 0, err
	}
	if _, err := conn.ExecContext(ctx, "SET sql_log_bin = 1"); err != nil {
		return 0, err
	}
	return result.LastInsertId()
}
