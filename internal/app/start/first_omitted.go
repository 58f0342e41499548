package start

import (
	"context"
	"fmt"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/timearg"
	"outbox-relay/router"
)

// Skips reports whether source.start leaves out rows each time it applies, as after a lost checkpoint.
func Skips(cfg *config.Config) bool {
	return !cfg.Source.Polls() && (cfg.Source.Start == config.StartLatest || movesWithClock(cfg.Source.Start))
}

// Omitted returns the possible loss of a start without a checkpoint, or nil if it leaves out nothing.
func (r Reviewer) Omitted(ctx context.Context) *loss.Loss {
	cfg := r.Config
	tables := inspect.Gaps{Config: cfg, Flags: r.Flags}.NotInherited(ctx, setup.NamesOf(cfg))
	if Skips(cfg) {
		return omittedRows(ctx, cfg, tables, "existing rows", true)
	}
	if cfg.Source.Polls() || cfg.Source.Start != config.StartEarliest {
		return nil
	}
	first, err := setup.PositionAt(ctx, cfg, config.StartEarliest, nil)
	purged := err != nil || !first.IsEmpty() && first.Origin().File != 1
	return omittedRows(ctx, cfg, tables, "any rows older than the binlog", purged)
}

// omittedRows returns the possible loss of some rows, or nil if the tables have had none. Unless purged is set, the
// start leaves out nothing of a table that is younger than the binlog.
func omittedRows(ctx context.Context, cfg *config.Config, tables []string, rows string, purged bool) *loss.Loss {
	found := &loss.Loss{
		Reason: loss.StartLatest,
		Detail: fmt.Sprintf("there was no checkpoint, and source.start: %s left out %s", cfg.Source.Start, rows),
	}
	found.To, _ = timearg.Parse(cfg.Source.Start, time.Now()) // zero unless it is an age
	names, err := setup.TablesNow(ctx, cfg, setup.Login(cfg), tables)
	if err == nil {
		err = setup.OnSource(ctx, cfg, func(c *binlog.Conn) (err error) {
			var logged time.Time
			if !purged { // the binlog may have been reset
				s, err := c.Server(c.Login().At())
				if err != nil {
					return err
				}
				if logged, err = c.OldestBinlogTime(ctx, s); err != nil {
					return err
				}
			}
			// A server that does not say has just started. The uptime and the tables' times are whole seconds.
			seconds, _ := uptime(ctx, c)
			found.Tables, err = usedTables(ctx, c, names, logged, seconds+2)
			return err
		})
	}
	switch {
	case err != nil:
		found.Detail += ", if there were any: " + err.Error()
	case len(found.Tables) == 0:
		return nil
	}
	return found
}

// usedTables returns the tables that have rows, or that show a write: an application may delete each row at once.
// Unless before is zero, it omits those that were created since then.
func usedTables(
	ctx context.Context, c *binlog.Conn, names []string, before time.Time, uptime int,
) (used []string, err error) {
	// On MariaDB an instant ALTER counts as a write, and renews CREATE_TIME. A restart forgets all but the counter,
	// so an older table without one may have had rows. BLACKHOLE never shows a write.
	written := fmt.Sprintf("(UPDATE_TIME IS NOT NULL /*M! AND UPDATE_TIME > CREATE_TIME + INTERVAL 1 SECOND */ "+
		"OR ENGINE = 'BLACKHOLE' "+
		"OR COALESCE(AUTO_INCREMENT > 1, TRUE) AND CREATE_TIME <= NOW() - INTERVAL %d SECOND)", uptime)
	const freshStatistics = "/*!80003 SET SESSION information_schema_stats_expiry = 0 */"
	if _, err := c.Rows(ctx, setup.ReadTimeout, freshStatistics); err != nil {
		return nil, err
	}
	for _, name := range names {
		n, err := router.ParseTableName(name)
		if err != nil {
			return nil, err
		}
		about := "SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = " + sqlname.Literal(n.Schema) +
			" AND TABLE_NAME = " + sqlname.Literal(n.Name)
		query := fmt.Sprintf("SELECT (EXISTS (SELECT 1 FROM %s) OR EXISTS (%s AND %s))",
			sqlname.QuoteTable(n), about, written)
		if !before.IsZero() {
			query += fmt.Sprintf(" AND NOT EXISTS (%s AND UNIX_TIMESTAMP(CREATE_TIME) >= %d)", about, before.Unix())
		}
		has, err := c.Query(ctx, setup.ReadTimeout, query)
		if err != nil && !mysqlconn.TableMissing(err) {
			return nil, fmt.Errorf("reading %s: %w", name, err)
		}
		if has == "1" {
			used = append(used, name)
		}
	}
	return used, nil
}
