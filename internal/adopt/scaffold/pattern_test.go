package scaffold

import (
	"strings"
	"testing"

	"outbox-relay/config"
	"outbox-relay/router"
)

const statusOutbox = "id serial, topic char, payload json, status char NEW"

func TestAPatternStaysIfItsTablesShareARule(t *testing.T) {
	same := func(name string) *table { return newTable(name, statusOutbox) }
	for _, mode := range []string{config.ModeBinlog, config.ModePoll} {
		for name, c := range map[string]struct {
			patterns      string
			tables        []*table
			rules, notice string
		}{
			"of databases": {"t%.outbox", []*table{same("t1.outbox"), same("t2.outbox")}, "t%.outbox", ""},
			"of tables":    {"a.outbox_%", []*table{same("a.outbox_1"), same("a.outbox_2")}, "a.outbox_%", ""},
			"of one table": {"t%.outbox", []*table{same("t1.outbox")}, "t%.outbox", ""},
			"beside a named table": {
				"t%.outbox", []*table{same("t1.outbox"), same("a.outbox")}, "a.outbox t%.outbox", "",
			},
			"within others": {
				"t1%.outbox t%.outbox t2%.outbox t%.outbox", []*table{same("t1.outbox"), same("t2.outbox")}, "t%.outbox", "",
			},
			"with an unused column": {
				"t%.outbox", []*table{same("t1.outbox"), newTable("t2.outbox", statusOutbox+", n int")}, "t%.outbox", "",
			},
			"with other samples": {
				"t%.outbox", []*table{
					same("t1.outbox"),
					same("t2.outbox").with("payload", `{"orderId":1}`).with("status", "SENT"),
					same("t3.outbox").with("payload", `{"orderId":2}`).with("status", "FAILED", "NEW"),
				}, "t%.outbox", "",
			},
			"with other columns": {
				"t%.outbox", []*table{same("t1.outbox"), newTable("t2.outbox", statusOutbox+", aggregate_id int")},
				"t1.outbox t2.outbox", "t1.outbox and t2.outbox need different rules",
			},
			"with an archive": {
				"a.outbox%", []*table{same("a.outbox"), same("a.outbox_archive")}, "a.outbox", "matches a.outbox_archive",
			},
			"of a whole database": {"a.%", []*table{same("a.outbox")}, "a.outbox", "every table of a database"},
		} {
			t.Run(mode+" "+name, func(t *testing.T) {
				p := propose(t, mode, c.patterns, c.tables...)
				var rules []string
				for _, rule := range p.Config.Tables {
					rules = append(rules, rule.Table.String())
				}
				if got := strings.Join(rules, " "); got != c.rules {
					t.Errorf("rules for %s, want %s", got, c.rules)
				}
				if _, err := router.New(router.Options{Rules: routes(&p.Config)}); err != nil {
					t.Error(err)
				}
				wantLine(t, p.Notices, c.notice)
				if c.notice != "" {
					wantLine(t, p.Notices, "later are NOT published")
				}
			})
		}
	}
}

func TestAPatternsSnapshotCoversTheUnsentRowsOfAllItsTables(t *testing.T) {
	a := newTable("t1.outbox", statusOutbox).with("status", "NEW")
	b := newTable("t2.outbox", statusOutbox).with("status", "SENDING")
	p := propose(t, config.ModeBinlog, "t%.outbox", a, b)
	p.takeOver([]backlog{counted(a, 1), counted(b, 2)})
	const want = "`status` = 'NEW' OR `status` = 'SENDING'"
	if rules := p.Config.Tables; len(rules) != 1 || rules[0].Snapshot.Where != want {
		t.Errorf("%+v", rules)
	}
	wantLine(t, p.notes["tables.0"], "would now publish 3 rows")
}

func TestAPatternIsListedIfItsTablesNeedDifferentSnapshots(t *testing.T) {
	a := newTable("t1.outbox", statusOutbox)
	b := newTable("t2.outbox", "id serial, topic char, payload json, sent_at time?")
	p := propose(t, config.ModeBinlog, "t%.outbox", a, b)
	wantLine(t, p.Notices, "")
	p.takeOver([]backlog{counted(a, 1), counted(b, 1)})
	wantLine(t, p.Notices, "need different rules")
}
