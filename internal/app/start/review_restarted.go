package start

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/status/stored"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// This file tells a harmless restart of the server from one that has brought back old data or old ids.

// uptime returns for how many whole seconds the server has run.
func uptime(ctx context.Context, c *binlog.Conn) (int, error) {
	rows, err := c.Rows(ctx, setup.ReadTimeout, "SHOW GLOBAL STATUS LIKE 'Uptime'")
	if err != nil || len(rows) == 0 {
		return 0, cmp.Or(err, errors.New("the server has no uptime"))
	}
	return strconv.Atoi(rows[0][1])
}

// lastStart returns when the server started, by its own clock. It is up to a second late, and never early.
func lastStart(ctx context.Context, c *binlog.Conn) (time.Time, error) {
	seconds, err := uptime(ctx, c)
	if err != nil {
		return time.Time{}, err
	}
	now, err := c.Query(ctx, setup.ReadTimeout, "SELECT UNIX_TIMESTAMP()")
	if err != nil {
		return time.Time{}, err
	}
	clock, err := strconv.ParseInt(now, 10, 64)
	return time.Unix(clock-int64(seconds)+1, 0), err
}

// sinceNewStart returns u for a server that has kept its server_uuid, or nil unless the server or its binlog has
// started since the checkpoint was saved. A record from before that start is undone if the server did not have its
// transaction then.
func (u *undone) sinceNewStart(ctx context.Context, cfg *config.Config) *undone {
	var started, begun time.Time
	err := u.onServer(ctx, cfg, func(c *binlog.Conn) (err error) {
		// Loading a dump sets gtid_purged. After a mere reset, the tables still have what the binlog had.
		if started, err = lastStart(ctx, c); err == nil && !u.server.Purged.IsEmpty() {
			begun, err = c.OldestBinlogTime(ctx, u.server)
		}
		return err
	})
	switch {
	case err != nil, started.Before(u.c.Time) && begun.Before(u.c.Time):
		return nil
	case begun.After(started):
		u.kept, u.before = u.server.Purged, begun
		return u
	}
	u.before = started.Add(-time.Second)
	err = u.onServer(ctx, cfg, func(c *binlog.Conn) (err error) {
		u.kept, err = c.PositionAt(ctx, u.server, started)
		return err
	})
	if err != nil {
		return nil
	}
	return u
}

// ReviewIDs returns the problem of a row whose id MySQL 5.7 has assigned again after a restart, or nil.
func (r Reviewer) ReviewIDs(ctx context.Context, table string, before, row checkpoint.HighestID) *problem.Problem {
	cfg := r.Config
	name, err := router.ParseTableName(table)
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, reviewTimeout)
	defer cancel()
	var started time.Time
	var forgot bool
	_ = setup.OnSource(ctx, cfg, func(c *binlog.Conn) (err error) {
		if started, err = lastStart(ctx, c); err != nil {
			return err
		}
		if !mayBeBetween(started, before, row) {
			return nil
		}
		described, err := catalog.Describe(ctx, c.Conn, setup.ReadTimeout, catalog.TableName(name))
		if err != nil || !hasCountedID(cfg, name, described) {
			return err
		}
		// Those times are whole seconds, so both rows can still be on the same side of the start.
		server, err := c.Server(c.Login().At())
		forgot = err != nil || !c.RanThrough(ctx, server, before.File, row.File)
		return nil
	})
	if !forgot {
		return nil
	}
	what := fmt.Sprintf("MySQL 5.7 restarted at %s and reset the AUTO_INCREMENT counter of %s, whose newest rows had "+
		"been deleted, so the ids %d to %d are used again for new events; the next safe id is %d",
		started.UTC().Format(time.RFC3339), table, row.ID, before.ID, before.ID+1)
	return stored.NewProblem(problem.ServerRestored, quote.Terminal(what), table+row.File,
		r.RaiseIDs(table, before.ID+1),
		problem.Do("tell the owners of the consumers; to prevent this in future, always keep the table's newest row, "+
			"or deduplicate by another column"))
}

// mayBeBetween reports whether the server may have started between two rows. started is from lastStart.
func mayBeBetween(started time.Time, before, row checkpoint.HighestID) bool {
	return before.CommitMicros <= started.UnixMicro() && started.Add(-2*time.Second).UnixMicro() <= row.CommitMicros
}

// hasCountedID reports whether a rule takes its id from the table's AUTO_INCREMENT column.
func hasCountedID(cfg *config.Config, name router.TableName, t *catalog.Table) bool {
	return slices.ContainsFunc(setup.RulesCovering(cfg, name, true), func(rule config.Table) bool {
		id := t.Column(cmp.Or(rule.Columns["id"], "id"))
		return id != nil && id.AutoIncrement
	})
}
