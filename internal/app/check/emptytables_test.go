package check

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/adopt/production"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestCheckKnowsATableThatKeepsNoRows(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	deleted := func(table, id, event string) string { return fmt.Sprintf("CALL d.%s('%s', '%s')", table, id, event) }
	emitter := func(table string) string {
		return fmt.Sprintf("CREATE PROCEDURE d.%s(i TEXT, e TEXT) BEGIN START TRANSACTION; "+
			"INSERT INTO %[1]s VALUES (i, 'order', 'k', e, '{}'); DELETE FROM %[1]s; COMMIT; END", table)
	}
	for _, statement := range []string{
		"CREATE DATABASE d", "CREATE USER editor IDENTIFIED BY 'secret'", "GRANT ALL ON *.* TO editor",
		"CREATE TABLE d.gone (id VARCHAR(9) PRIMARY KEY, aggregate_type TEXT, aggregate_id TEXT, event_type TEXT, " +
			"payload JSON)",
		"CREATE TABLE d.new LIKE d.gone", "CREATE TABLE d.mixed LIKE d.gone", emitter("gone"), emitter("mixed"),
		deleted("gone", "a", "Paid"), deleted("gone", "b", "Placed"), deleted("mixed", "a", "Refund"),
		"INSERT INTO d.mixed VALUES ('b', 'order', 'k', 'Paid', '{}')",
	} {
		sandbox.Require(t, m.Exec(t.Context(), statement))
	}

	source := settings{"address": m.Addr(), "user": "editor", "password": "secret"}
	rules := func(table string, all ...settings) *config.Config {
		cfg := loadRule(t, source, settings{"table": table})
		last := cfg.Tables
		cfg.Tables = nil
		for _, rule := range all {
			rule = maps.Clone(rule)
			rule["table"] = table
			cfg.Tables = append(cfg.Tables, loadRule(t, source, rule).Tables...)
		}
		cfg.Tables = append(cfg.Tables, last...)
		return cfg
	}

	t.Run("edits", func(t *testing.T) {
		on := func(event, topic string) settings {
			return settings{"when": settings{"event_type": event}, "topic": topic}
		}
		for name, c := range map[string]struct {
			before, after *config.Config
			want          string
		}{
			"a condition": {
				rules("d.gone"), loadRule(t, source, settings{"table": "d.gone", "when": settings{"event_type": "Paid"}}),
				"warning: the edit turns 1 of 2 recent rows into poison rows",
			},
			"a rare rule": {
				rules("d.mixed", on("Refund", "a")), rules("d.mixed", on("Refund", "b")),
				"warning: the edit changes the topic of 1 of 2 recent rows",
			},
			"a removed rare rule": {
				rules("d.mixed", on("Refund", "a")), rules("d.mixed"), "warning: the edit changes the topic of 1 of 2",
			},
			"a removed rule without rows": {
				rules("d.mixed", on("Other", "a")), rules("d.mixed"), "no row was found that matches the former rule 1",
			},
			"an added rule without rows": {
				rules("d.mixed"), rules("d.mixed", on("Other", "a")), "no row was found that matches rule 1",
			},
			"a removed table":     {rules("d.gone"), rules("d.new"), "1 table without a rule, such as d.gone;"},
			"a narrowed pattern":  {rules("d.%"), rules("d.new"), "2 tables without a rule"},
			"a dropped table":     {rules("d.dropped"), rules("d.new"), ""},
			"a list to a pattern": {rules("d.gone"), rules("d.g%"), ""},
		} {
			var got []string
			for _, item := range checkRuleEdits(t.Context(), c.after, setup.RunOptions{}, ranWith(t, c.before), false) {
				got = append(got, string(item.State)+": "+item.Detail)
			}
			if len(got) != min(len(c.want), 1) || !strings.Contains(strings.Join(got, ""), c.want) {
				t.Errorf("%s:\n got %q\nwant %q", name, got, c.want)
			}
		}
	})

	t.Run("advice", func(t *testing.T) {
		for table, want := range map[string]bool{"d.gone": false, "d.g%": false, "d.new": true, "d.mixed": true} {
			cfg := rules(table)
			all := Recommend(cfg, func(*config.Config) setup.RunOptions { return setup.RunOptions{} })
			all = WithoutNeedlessCleanups(t.Context(), all)
			cleanup := slices.ContainsFunc(all, func(r Recommendation) bool { return r.Key == production.Cleanup })
			if cleanup != want || len(all) < 2 {
				t.Errorf("%s: the recommendations are %+v", table, all)
			}

			items := []preflight.Item{
				areaSource.item(checks.New(checks.Warning, checks.SnapshotOf, table, "")),
				areaSource.item(checks.New(checks.Failed, checks.SnapshotOf, table, "")),
			}
			if items = withoutOrderOfEmptyTables(t.Context(), items, cfg); len(items) == 0 || (len(items) == 2) != want {
				t.Errorf("%s: the items are %+v", table, items)
			}
		}
	})
}
