package app

import (
	"context"
	"slices"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/relay/preflight"
	"outbox-relay/router"
)

// checkHeadersColumn reports the tables with a headers column that no rule publishes. That is a warning only if recent
// rows use the column.
func checkHeadersColumn(ctx context.Context, cfg *config.Config) (items []preflight.Item) {
	names, _ := tablesNow(ctx, cfg, Login(cfg), namesOf(cfg)) // the checks of the source report its errors
	_ = onSource(ctx, cfg, func(c *binlog.Conn, _ binlog.Login) error {
		for _, name := range names {
			table, err := router.ParseTableName(name)
			if err != nil || slices.ContainsFunc(rulesCovering(cfg, table, true), choosesHeaders) {
				continue
			}
			used, err := c.Query(ctx, readTimeout, "SELECT COUNT(*) FROM (SELECT headers FROM "+sqlname.QuoteTable(table)+
				` ORDER BY id DESC LIMIT 1000) recent WHERE CAST(headers AS CHAR) LIKE '{%"%'`)
			if err != nil { // it has no such column
				continue
			}
			item := preflight.Item{
				Area: "rules", Name: "headers of " + name, State: preflight.OK,
				Detail: "no rule publishes its headers column",
				Remedy: `to publish it, add to the rule: headers: [{name: "*", value: "{headers}"}]`,
			}
			if used != "0" {
				item.State = preflight.Warning
				item.Detail += ", which recent rows use"
			}
			items = append(items, item)
		}
		return nil
	})
	return items
}

// choosesHeaders reports whether a rule reads the headers column, or has a preset for another layout.
func choosesHeaders(t config.Table) bool {
	reads := func(h config.Header) bool { return strings.Contains(strings.ToLower(h.Value), "headers") }
	return t.Preset == config.PresetNone || t.Preset == config.PresetDebezium || slices.ContainsFunc(t.Headers, reads)
}
