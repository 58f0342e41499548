package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// OutboxReader reads the primary or, if there is none and source.read_from allows it, the first replica.
func OutboxReader(ctx context.Context, cfg *config.Config) (*outboxread.Reader, error) {
	rows, err := connectedReader(ctx, cfg)
	if err != nil {
		return nil, err
	}
	rows.Conn.Close()
	rows.Conn = nil
	return rows, nil
}

// connectedReader is OutboxReader, but leaves the reader its connection until ctx ends.
func connectedReader(ctx context.Context, cfg *config.Config) (found *outboxread.Reader, err error) {
	primaryOnly := cfg.Source.ReadFrom == config.ReadFromPrimary
	err = setup.SourceRotation(cfg).Try(ctx, func(l mysqlconn.Login) error {
		c, err := mysqlconn.Dial(ctx, l)
		if err != nil {
			return err
		}
		defer func() {
			if found == nil || found.Conn != c {
				c.Close()
			}
		}()
		role, err := primary.RoleOf(ctx, c)
		if err != nil {
			return err
		}
		primary := role >= mysqlsession.Writable
		if primary || found == nil && (!primaryOnly || role == mysqlsession.Replica) {
			r, err := outboxReaderOn(ctx, cfg, &binlog.Conn{Conn: c}, l)
			if err != nil {
				return err
			}
			if found != nil {
				found.Conn.Close()
			}
			r.Conn = c
			found, r.Replica = r, !primary && !primaryOnly
			if primary {
				return nil
			}
		}
		return fmt.Errorf("the server at %s is read-only and source.read_from is primary", l.At())
	})
	if found == nil {
		return nil, err
	}
	return found, nil
}

func outboxReaderOn(
	ctx context.Context, cfg *config.Config, c *binlog.Conn, l mysqlconn.Login,
) (*outboxread.Reader, error) {
	lowerCase, err := c.Query(ctx, setup.ReadTimeout, "SELECT @@lower_case_table_names")
	if err != nil {
		return nil, err
	}
	o := setup.Routes(cfg)
	o.FoldCase = lowerCase != "0" || cfg.Source.IgnoreTableCase
	r := &outboxread.Reader{
		Login: l, FoldCase: lowerCase != "0", RowLimit: int64(cfg.Limits.Row), Encoder: setup.Encoder(cfg),
	}
	r.TempDir = setup.WritableSpoolDir(cfg)
	if r.Router, err = router.New(o); err != nil {
		return nil, err
	}
	seen := map[catalog.TableName]bool{}
	for _, pattern := range r.Router.Tables() {
		names, err := catalog.MatchingTables(ctx, c.Conn, setup.ReadTimeout, catalog.TableName(pattern), o.FoldCase)
		if err != nil {
			return nil, err
		}
		if len(names) == 0 && !pattern.IsPattern() {
			names = append(names, catalog.TableName(pattern)) // reading it fails with the server's reason
		}
		for _, name := range names {
			if !seen[name] {
				seen[name] = true
				r.Tables = append(r.Tables, outboxTable(cfg, name, o.FoldCase))
			}
		}
	}
	return r, nil
}

func outboxTable(cfg *config.Config, name catalog.TableName, foldCase bool) outboxread.Table {
	rules := setup.RulesCovering(cfg, router.TableName(name), foldCase)
	timestamp := func(r config.Table) string { return strings.Trim(cmp.Or(r.Timestamp, r.Debezium.Timestamp), "{}") }
	setsTime := func(r config.Table) bool { return timestamp(r) != "" }
	rule, timed := rules[0], rules[max(slices.IndexFunc(rules, setsTime), 0)]
	read := setup.SnapshotTables(cfg, []string{router.TableName(name).String()})[0]
	t := outboxread.Table{
		Name: name, OrderBy: cmp.Or(read.OrderBy, rule.Poll.OrderBy), JSONTypes: read.JSONTypes,
		CreatedAt: cmp.Or(rule.Poll.CreatedAt, "created_at"), Timestamp: timestamp(timed),
	}
	t.Policy, _ = setup.MarkRules(cfg).PolicyOf(name, foldCase)
	t.TimestampZone, _ = time.LoadLocation(timed.TimeZone) // it was validated
	if cfg.Source.Polls() {
		t.Policy.AvailableAt = cmp.Or(rule.Poll.AvailableAt, "available_at")
		t.ClaimedStatus = cmp.Or(rule.Poll.Processing, "PROCESSING")
		t.ClaimColumns = []string{cmp.Or(rule.Poll.LockedBy, "locked_by"), cmp.Or(rule.Poll.LockedUntil, "locked_until")}
	}
	return t
}

// WithBinlog returns a copy of a reader that opens the binlog as cfg says.
func WithBinlog(tables *outboxread.Reader, cfg config.Config) *outboxread.Reader {
	rows, log := *tables, slog.New(slog.DiscardHandler)
	if cfg.Source.Polls() {
		return &rows
	}
	rows.Binlog = &outboxread.Binlog{
		Open: func(start *gtid.Set, hooks binlog.Hooks, tables outboxread.TableChoice) (binlog.TransactionReader, error) {
			watched := setup.WatchedTables(&cfg, rows.Router, tables.Former, tables.Only)
			return setup.OpenSource(&cfg, watched, start, hooks, log, nil)
		},
		PositionAt: func(ctx context.Context, t time.Time) (*gtid.Set, error) {
			ctx, cancel := context.WithTimeout(ctx, positionTimeout)
			defer cancel()
			start := config.StartEarliest
			if !t.IsZero() {
				start = quote.UTC(t)
			}
			set, err := setup.PositionAt(ctx, &cfg, start, log)
			halt, ok := errors.AsType[*binlog.SourceError](err)
			namesFiles := ok && cfg.Source.BinlogDir != "" && (halt.Missing != nil || halt.Err != nil)
			if ok && halt.Reason == binlog.ReasonPurged && !namesFiles {
				return nil, outboxread.ErrPurged
			}
			return set, err
		},
	}
	return &rows
}
