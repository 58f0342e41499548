package check

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestAnEditIsTriedOnTheNewestRows(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	const digits = "(SELECT 0 n UNION SELECT 1 UNION SELECT 2 UNION SELECT 3 UNION SELECT 4 UNION SELECT 5)"
	for _, statement := range []string{
		"CREATE DATABASE edits",
		"CREATE TABLE edits.empty (id INT AUTO_INCREMENT PRIMARY KEY, aggregate_type TEXT, aggregate_id TEXT, " +
			"event_type TEXT, payload JSON)",
		"CREATE TABLE edits.t1 LIKE edits.empty", "CREATE TABLE edits.t2 LIKE edits.empty",
		"CREATE TABLE edits.denied LIKE edits.empty",
		"INSERT INTO edits.t1 SELECT 1 + a.n*36 + b.n*6 + c.n, 'order', 'k', 'E', '{}' FROM " +
			digits + " a, " + digits + " b, " + digits + " c", // the ids 1 to 216
		"INSERT INTO edits.t2 SELECT * FROM edits.t1 WHERE id = 1",
		"CREATE USER editor IDENTIFIED BY 'secret'", "GRANT REFERENCES ON edits.* TO editor",
		"GRANT REPLICATION CLIENT, REPLICATION SLAVE ON *.* TO editor", "GRANT SELECT ON edits.empty TO editor",
		"GRANT SELECT ON edits.t1 TO editor", "GRANT SELECT ON edits.t2 TO editor",
	} {
		sandbox.Require(t, m.Exec(t.Context(), statement))
	}

	source := settings{"address": m.Addr(), "user": "editor", "password": "secret"}
	for name, c := range map[string]struct {
		stored string
		edited settings
		want   []string // a part of each item
	}{
		"a table": {
			"edits.t1", settings{"table": "edits.t1", "topic": "new"}, []string{"100 of 100 recent rows; for row 117,"},
		},
		"a pattern": {
			"edits.t%", settings{"table": "edits.t%", "topic": "new"},
			[]string{"51 of 51 recent rows; for row 167 of edits.t1,"},
		},
		"a pattern that adds a table": {
			"edits.t2", settings{"table": "edits.t%", "topic": "new"}, []string{"1 of 1 recent row;"},
		},
		"an empty table":       {"edits.empty", settings{"table": "edits.empty", "topic": "new"}, []string{"no rows"}},
		"no SELECT privilege":  {"edits.denied", settings{"table": "edits.denied", "topic": "new"}, []string{"unknown"}},
		"no edit":              {"edits.empty", settings{"table": "edits.empty"}, nil},
		"a list to a pattern":  {"edits.empty", settings{"table": "edits.e%"}, nil},
		"only a poison policy": {"edits.empty", settings{"table": "edits.empty", "poison": settings{"policy": "skip"}}, nil},
	} {
		stored := &checkpoint.Checkpoint{GTIDSet: new(gtid.Set)}
		history := inspect.RuleHistory(loadRule(t, source, settings{"table": c.stored}))
		stored.RuleHistory = history.Continue(t.Context(), stored, time.Now())

		var got []string
		for _, item := range checkRuleEdits(t.Context(), loadRule(t, source, c.edited), setup.RunOptions{}, stored, false) {
			got = append(got, string(item.State)+": "+item.Detail)
		}
		if !slices.EqualFunc(got, c.want, strings.Contains) {
			t.Errorf("%s:\n got %q\nwant %q", name, got, c.want)
		}
	}
}

func TestUneditedRulesNeedNoServer(t *testing.T) {
	t.Parallel()
	cfg := loadRule(t, settings{"address": "127.0.0.1:1", "user": "relay"}, nil)
	unedited := &checkpoint.Checkpoint{GTIDSet: new(gtid.Set)}
	history := inspect.RuleHistory(cfg)
	history.Contents = func(context.Context, []string) map[string]rulehistory.Content { return nil }
	history.Unread = nil
	unedited.RuleHistory = history.Continue(t.Context(), unedited, time.Now())

	for name, stored := range map[string]*checkpoint.Checkpoint{
		"no checkpoint": nil, "no history": {}, "the same rules": unedited,
	} {
		if items := checkRuleEdits(t.Context(), cfg, setup.RunOptions{}, stored, false); len(items) > 0 {
			t.Errorf("%s: got %+v", name, items)
		}
	}
}
