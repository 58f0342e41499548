package setup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/snapshot"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/router"
)

// SnapshotTables returns how the named tables are read. The first rule that covers a table decides, and one in the
// table's own letter case goes before others.
func SnapshotTables(cfg *config.Config, names []string) (out []snapshot.Table) {
	for _, name := range names {
		n, err := router.ParseTableName(name)
		if err != nil {
			continue
		}
		one := snapshot.Table{Name: catalog.TableName{Schema: n.Schema, Name: n.Name}, ID: name}
		rules := slices.Concat(RulesCovering(cfg, n, false), RulesCovering(cfg, n, true))
		if len(rules) > 0 {
			s := rules[0].Snapshot
			one.Where = s.Where
			one.OrderBy, one.CreatedAt = s.OrderBy, rules[0].Poll.CreatedAt
			one.Chunk = s.Chunk
		}
		one.JSONTypes = slices.ContainsFunc(rules, needsJSONTypes)
		out = append(out, one)
	}
	return out
}

// needsJSONTypes reports whether a rule prints JSON as Debezium does, which depends on the types in a document.
func needsJSONTypes(t config.Table) bool {
	return t.Preset == config.PresetDebezium && t.Debezium.JSONText == "debezium"
}

// RulesCovering returns the rules that name a table or have a pattern for it.
func RulesCovering(cfg *config.Config, table router.TableName, foldCase bool) (rules []config.Table) {
	for _, t := range cfg.Tables {
		if (router.TableName{Schema: t.Table.Schema, Name: t.Table.Table}).Covers(table, foldCase) {
			rules = append(rules, t)
		}
	}
	return rules
}

// SnapshotsOf are the tables and patterns of which the rows that exist may have to be read.
func SnapshotsOf(cfg *config.Config) []snapshot.Table {
	if cfg.Source.Start == config.StartSnapshot || cfg.Source.OnGap == config.PolicySnapshot {
		return SnapshotTables(cfg, NamesOf(cfg))
	}
	var names []string
	for _, t := range cfg.Tables {
		if t.From == config.StartSnapshot {
			names = append(names, NameOf(t.Table))
		}
	}
	return SnapshotTables(cfg, names)
}

// NameOf is a table as the relay and its checkpoint call it.
func NameOf(t config.TableName) string {
	return router.TableName{Schema: t.Schema, Name: t.Table}.String()
}

// binlogName converts a table or pattern of the configuration to the type that the binlog reader uses.
func binlogName(t config.TableName) catalog.TableName {
	return catalog.TableName{Schema: t.Schema, Name: t.Table}
}

// NamesIn are the tables of which a snapshot has rows to read or has read them.
func NamesIn(x *checkpoint.Snapshot) (names []string) {
	for _, t := range slices.Concat(x.Tables, x.Done) {
		names = append(names, t.Table)
	}
	return names
}

// NamesOf are the tables and patterns of the rules, each once.
func NamesOf(cfg *config.Config) (names []string) {
	for _, t := range cfg.Tables {
		if name := NameOf(t.Table); !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// TablesOf expands the patterns among names. It retries until the source responds.
func TablesOf(ctx context.Context, cfg *config.Config, log *slog.Logger, names []string) ([]string, error) {
	for failures := 1; ; failures++ {
		out, err := TablesNow(ctx, cfg, Login(cfg), names)
		if err == nil {
			return out, nil
		}
		if failures == 1 {
			log.Warn("cannot list tables matching the pattern; retrying", "err", err)
		}
		if err := backoff.Sleep(ctx, backoff.Delay(failures, 100*time.Millisecond, 2*time.Second)); err != nil {
			return nil, err
		}
	}
}

// TablesNow asks once. Each table comes once, in the order of the names.
func TablesNow(ctx context.Context, cfg *config.Config, login mysqlconn.Login, names []string) ([]string, error) {
	var out []string
	add := func(name string) {
		if !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	for _, name := range names {
		n, err := router.ParseTableName(name)
		if err != nil || !n.IsPattern() {
			add(name)
			continue
		}
		found, err := Matching(ctx, cfg, login, n)
		if err != nil {
			return nil, err
		}
		for _, t := range found {
			add(router.TableName{Schema: t.Schema, Name: t.Name}.String())
		}
	}
	return out, nil
}

// Matching returns the tables that match a pattern on any reachable server, possibly with repeats. One server's list
// is not enough: a stale replica may lack a table, whose existing rows would then never be published.
func Matching(
	ctx context.Context, cfg *config.Config, login mysqlconn.Login, pattern router.TableName,
) (found []catalog.TableName, err error) {
	servers := mysqlconn.NewRotation(login, cfg.Source.Addresses).Servers(ctx)
	var errs []error
	for _, l := range servers {
		err := mysqlconn.With(ctx, l, func(c *mysqlconn.Conn) error {
			tables, err := matchingOn(ctx, c, pattern, cfg.Source.ReadFrom == config.ReadFromPrimary)
			found = append(found, tables...)
			return err
		})
		if err != nil {
			errs = append(errs, err)
		}
	}
	if len(errs) == len(servers) {
		return nil, errors.Join(errs...)
	}
	return found, ctx.Err()
}

func matchingOn(
	ctx context.Context, conn *mysqlconn.Conn, p router.TableName, primary bool,
) ([]catalog.TableName, error) {
	c := &binlog.Conn{Conn: conn}
	l := conn.Login()
	s, err := c.Server(l.At())
	if err != nil {
		return nil, err
	}
	if primary && s.ReadOnly {
		return nil, fmt.Errorf("the server at %s is read-only and source.read_from is primary", l.At())
	}
	return catalog.MatchingTables(ctx, c.Conn, ReadTimeout, catalog.TableName{Schema: p.Schema, Name: p.Name}, s.FoldCase)
}

// snapshotFaults returns a ConfigError if a snapshot could not read the tables.
func snapshotFaults(ctx context.Context, cfg *config.Config, login mysqlconn.Login, names []string) error {
	names, err := TablesNow(ctx, cfg, login, names)
	if err != nil {
		return nil // what comes next waits for a server
	}
	var found []snapshot.Found
	// If no server responds, the snapshot waits for one and checks the tables then.
	_ = mysqlconn.NewRotation(login, cfg.Source.Addresses).Try(ctx, func(l mysqlconn.Login) (err error) {
		found, err = snapshot.Check(ctx, l, SnapshotTables(cfg, names))
		return err
	})
	var texts []string
	for _, f := range found {
		if f.Err != nil {
			texts = append(texts, f.Err.Error())
		}
	}
	if len(texts) > 0 {
		return ConfigError("cannot take the snapshot: " + problem.Join(texts...))
	}
	return nil
}

// AddedTables returns the new tables that need a snapshot. It refuses one whose rules do not say where to start.
func AddedTables(ctx context.Context, cfg *config.Config, added []string) (read []string, err error) {
	for _, name := range added {
		from := ""
		for _, t := range cfg.Tables {
			if NameOf(t.Table) == name && from == "" {
				from = t.From
			}
		}
		switch from {
		case "":
			table, _ := router.ParseTableName(name) // it is from a valid rule
			return nil, ConfigError(fmt.Sprintf("table %s is new to this relay, whose checkpoint already exists; "+
				"set from on its rule: snapshot (recommended) publishes all its rows; latest omits the rows written before "+
				"the checkpoint, for example while the rule misspelled the table's name", name) +
				checks.PatternRenameAdvice(table.IsPattern()))
		case config.StartSnapshot:
			read = append(read, name)
		}
	}
	if len(read) == 0 {
		return nil, nil
	}
	return read, snapshotFaults(ctx, cfg, Login(cfg), read)
}
