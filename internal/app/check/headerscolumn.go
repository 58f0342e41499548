package check

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/relay/preflight"
	"outbox-relay/router"
)

// UnusedHeaders reports the tables with a headers column that a rule leaves out. That is a warning only if recent
// rows use the column.
func UnusedHeaders(ctx context.Context, cfg *config.Config) (items []preflight.Item) {
	// The checks of the source report its errors.
	names, _ := setup.TablesNow(ctx, cfg, setup.Login(cfg), setup.NamesOf(cfg))
	_ = setup.OnSource(ctx, cfg, func(c *binlog.Conn, _ binlog.Login) error {
		for _, name := range names {
			table, err := router.ParseTableName(name)
			if err != nil {
				continue
			}
			rules := strings.Join(rulesWithoutHeaders(cfg, table), " and ")
			if rules == "" {
				continue
			}
			used, found := usesHeaders(ctx, (*mysqlconn.Conn)(c), table)
			if !found {
				continue
			}
			item := preflight.Item{
				Area: "rules", Name: "headers of " + name, State: preflight.OK, ID: checks.ID{Subject: name},
				Detail: "the records of " + rules + " do not include the table's headers column",
				Remedy: "to publish the column, add this to " + rules +
					`: headers: [{name: "*", value: "{headers}"}]`,
			}
			if used {
				item.State = preflight.Warning
				item.Detail += ", which recent rows use"
			}
			items = append(items, item)
		}
		return nil
	})
	return items
}

// rulesWithoutHeaders returns the key paths of the rules that can publish a table's row without its headers column.
func rulesWithoutHeaders(cfg *config.Config, table router.TableName) (paths []string) {
	for i, rule := range cfg.Tables {
		if !(router.TableName{Schema: rule.Table.Schema, Name: rule.Table.Table}).Covers(table, true) {
			continue
		}
		if !choosesHeaders(rule) {
			paths = append(paths, cfg.Fault(fmt.Sprintf("tables[%d]", i), "", "").Path)
		}
		if len(rule.When)+len(rule.WhenNot) == 0 { // no row reaches a later rule
			break
		}
	}
	return paths
}

// usesHeaders reports whether the last rows of a table have values in its headers column, and whether it has one.
func usesHeaders(ctx context.Context, c *mysqlconn.Conn, table router.TableName) (used, found bool) {
	described, _ := catalog.Find(ctx, c, setup.ReadTimeout, catalog.TableName(table)) // other checks report the error
	if described == nil || described.Column("headers") == nil || described.Column("id") == nil {
		return false, false
	}
	newest := ""
	if described.BeginsIndex("id") { // or the server would sort the table
		newest = " ORDER BY id DESC"
	}
	count, err := c.Query(ctx, setup.ReadTimeout, "SELECT COUNT(*) FROM (SELECT headers FROM "+sqlname.QuoteTable(table)+
		newest+` LIMIT 1000) recent WHERE CAST(headers AS CHAR) LIKE '{%"%'`)
	return count != "0", err == nil
}

// choosesHeaders reports whether a rule reads the headers column, or has a preset for another layout.
func choosesHeaders(t config.Table) bool {
	reads := func(h config.Header) bool { return strings.Contains(strings.ToLower(h.Value), "headers") }
	return t.Preset == config.PresetNone || t.Preset == config.PresetDebezium || slices.ContainsFunc(t.Headers, reads)
}
