package check

import (
	"context"
	"reflect"
	"slices"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/router"
)

// maxSiblings is how many omitted tables an item names.
const maxSiblings = 10

// Siblings warns of the visible tables that a list of rules omits, where the rules differ only in their database.
// Such a table may be another service's, so only the check command reports it. sources are all those of the process.
func Siblings(ctx context.Context, cfg *config.Config, sources []*config.Config) (items []preflight.Item) {
	lists := listedRules(cfg.Tables)
	if len(lists) == 0 {
		return nil
	}
	// The checks of the source report errors.
	_ = setup.OnSource(ctx, cfg, func(c *binlog.Conn) error {
		server, err := c.Server(c.Login().At())
		if err != nil {
			return err
		}
		taken := takenTables(cfg, sources)
		items = nil
		for _, rule := range lists {
			omitted, err := omittedSiblings(ctx, c.Conn, rule, taken, server.FoldCase)
			if err != nil {
				return err
			}
			if len(omitted) > 0 {
				items = append(items, siblingsItem(cfg, rule.Table.Table, omitted))
			}
		}
		return nil
	})
	return items
}

// listedRules returns, once for each table name, a rule that is repeated for several databases. Its database is %.
func listedRules(rules []config.Table) (lists []config.Table) {
	general := func(t config.Table) config.Table {
		t.Table.Schema = "%"
		t.From, t.Snapshot = "", config.Snapshot{} // they say only how a table was started
		return t
	}
	for i, rule := range rules {
		shared := general(rule)
		repeats := func(t config.Table) bool {
			return t.Table.Table == rule.Table.Table && t.Table.Schema != rule.Table.Schema &&
				reflect.DeepEqual(general(t), shared)
		}
		known := slices.ContainsFunc(lists, func(t config.Table) bool { return t.Table == shared.Table })
		if !known && slices.ContainsFunc(rules[i+1:], repeats) {
			lists = append(lists, shared)
		}
	}
	return lists
}

// takenTables returns the tables and patterns that the sources at an address of cfg publish, and their archives.
func takenTables(cfg *config.Config, sources []*config.Config) (taken []router.TableName) {
	for _, source := range sources {
		if !setup.SharesServer(cfg, source) {
			continue
		}
		for _, rule := range setup.MarkRules(source) {
			taken = append(taken, router.TableName(rule.Table))
			if archive, ok := rule.Policy.ArchiveOf(rule.Table); ok {
				taken = append(taken, router.TableName(archive))
			}
		}
	}
	return taken
}

// omittedSiblings returns the tables that fit a rule and are not taken. It stops after one more than maxSiblings.
func omittedSiblings(
	ctx context.Context, c *mysqlconn.Conn, rule config.Table, taken []router.TableName, foldCase bool,
) (omitted []string, _ error) {
	rules := setup.Rules(&config.Config{Tables: []config.Table{rule}})
	routes, err := router.New(router.Options{Rules: rules, FoldCase: foldCase})
	if err != nil {
		return nil, err
	}
	pattern := catalog.TableName{Schema: rule.Table.Schema, Name: rule.Table.Table}
	names, err := catalog.MatchingTables(ctx, c, setup.ReadTimeout, pattern, foldCase)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		covers := func(t router.TableName) bool { return t.Covers(router.TableName(name), foldCase) }
		if len(omitted) > maxSiblings || slices.ContainsFunc(taken, covers) {
			continue
		}
		described, _ := catalog.Find(ctx, c, setup.ReadTimeout, name)
		if described == nil { // it was dropped, or cannot be read; the others still count
			continue
		}
		_, err := routes.Bind(&event.Table{
			Schema: name.Schema, Name: name.Name, Columns: described.EventColumns(), HasNames: true, HasSigns: true,
		})
		if err == nil {
			omitted = append(omitted, name.String())
		}
	}
	return omitted, nil
}

func siblingsItem(cfg *config.Config, table string, omitted []string) preflight.Item {
	if len(omitted) > maxSiblings {
		omitted = append(omitted[:maxSiblings], "and more")
	}
	remedy := "add a rule with from: snapshot for each table, and then a pattern with from: latest for future tables"
	if cfg.Source.Polls() {
		remedy = "replace the list with a pattern"
	}
	return preflight.Item{
		Area: "rules", Name: "other tables named " + table, State: preflight.Warning,
		Detail: "the rules list this table in several databases, but do not publish " + strings.Join(omitted, ", "),
		Remedy: "unless those tables belong to another service, " + remedy +
			"; see docs/build/rules.md#from-a-list-to-a-pattern",
	}
}
