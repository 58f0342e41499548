package scaffold

import (
	"fmt"
	"strings"
	"testing"

	"outbox-relay/config"
)

func outboxWith(columns string) *table {
	return newTable("a.outbox", "id serial, payload json, "+columns)
}

func TestADrainedTableGetsASnapshotOnlyIfItsRowsStay(t *testing.T) {
	for name, c := range map[string]struct {
		columns, sent       string
		besideEmpty         bool // a second table has neither rows nor a status
		where, step, notice string
	}{
		"a word":            {columns: "status char NEW", sent: "SENT", where: "NOT (`status` = 'SENT')"},
		"a code":            {columns: "status int 0", sent: "2", where: "NOT (`status` = 2)"},
		"a flag":            {columns: "sent int", sent: "1", where: "`sent` = 0"},
		"no pending status": {columns: "status char", sent: "OK", where: "NOT (`status` = 'OK')", step: "is not known"},
		"deleted rows":      {columns: "status char NEW", notice: "will duplicate"},
		"beside such rows":  {columns: "status char NEW", sent: "SENT", besideEmpty: true, notice: "will duplicate"},
	} {
		t.Run(name, func(t *testing.T) {
			outbox := outboxWith(c.columns).with(strings.Fields(c.columns)[0], strings.Fields(c.sent)...)
			tables, backlogs := []*table{outbox}, []backlog{outbox.backlog()}
			if c.besideEmpty {
				other := newTable("a.other", "id serial, payload json")
				tables, backlogs = append(tables, other), append(backlogs, other.backlog())
			}
			p := propose(t, config.ModeBinlog, "", tables...)
			outbox.hasRecords, backlogs[0].marked = true, c.sent != ""
			p.takeOver(backlogs)

			start, where := p.Config.Source.Start, p.Config.Tables[0].Snapshot.Where
			if where != c.where || (start == config.StartSnapshot) != (c.where != "") {
				t.Errorf("start %q, where %q", start, where)
			}
			wantLine(t, p.Steps, c.step)
			wantLine(t, p.Notices, c.notice)
		})
	}
}

func TestRowsWithAThirdCodeDoNotCostTheSnapshot(t *testing.T) {
	for sent, want := range map[string]struct{ where, step, notice string }{
		"2": {where: "NOT (`status` = 2)", step: "which the relay publishes first"},
		"":  {step: "does not show which were sent", notice: "will duplicate"},
	} {
		outbox := outboxWith("status int 1").with("status", "2", "3")
		p := propose(t, config.ModeBinlog, "", outbox)
		p.ProveStatus(outbox.name(), Recorded{Now: map[string]string{"status": sent}})
		b := outbox.backlog()
		outbox.hasRecords, b.marked, b.rows = true, sent != "", 2
		p.takeOver([]backlog{b})

		if where := p.Config.Tables[0].Snapshot.Where; where != want.where {
			t.Errorf("with the proof %q, snapshot.where is %q", sent, where)
		}
		wantLine(t, p.Steps, want.step)
		wantLine(t, p.Notices, want.notice)
	}
}

func TestTheStatusIsWrittenIntoTheRule(t *testing.T) {
	for name, c := range map[string]struct{ columns, samples, inserted, now, want string }{
		"the defaults":     {columns: "status char PENDING", samples: "PUBLISHED", want: "/: //"},
		"other words":      {columns: "state char NEW, sent_at time?", samples: "OK", want: "state/sent_at: NEW/OK/none"},
		"a date":           {columns: "sent_at time?", want: "/sent_at: //"},
		"an inverted flag": {columns: "is_pending int 1", want: "is_pending/: 1/0/"},
		"two codes":        {columns: "status int 0", samples: "2", want: "status/: 0/2/"},
		"disproved codes":  {columns: "status int 0", samples: "0 2", now: "0", want: "/: //"},
		"three codes":      {columns: "status int 0", samples: "1 2", want: "/: //"},
		"a proved code":    {columns: "status int 0", samples: "1 2", now: "1", want: "status/: 0/1/"},
		"proved words":     {columns: "status char OFFEN", samples: "RAUS", now: "RAUS", want: "status/: OFFEN/RAUS/"},
		"compound words":   {columns: "status char INIT", samples: "SEND_OK", want: "status/: INIT/SEND_OK/"},
		"yes or no":        {columns: "send_yn char N", samples: "Y", want: "send_yn/: N/Y/none"},
		"no default":       {columns: "status char", samples: "SENT", inserted: "NEW", want: "status/: NEW/SENT/"},
		"inserted as sent": {columns: "status char NEW", samples: "SENT", inserted: "SENT", want: "/: //"},
	} {
		column := strings.Fields(c.columns)[0]
		outbox := outboxWith(c.columns).with(column, strings.Fields(c.samples)...)
		p := propose(t, config.ModeBinlog, "", outbox)
		p.ProveStatus(outbox.name(), Recorded{
			Inserted: map[string]string{column: c.inserted}, Now: map[string]string{column: c.now},
		})
		p.takeOver([]backlog{outbox.backlog()})

		a := p.Config.Tables[0].AfterPublish
		got := fmt.Sprintf("%s/%s: %s/%s/%s",
			a.Columns.Status, a.Columns.PublishedAt, a.Values.Pending, a.Values.Published, a.Values.Failed)
		if got != c.want || a.Action != "" {
			t.Errorf("%s: got %+v, want %s", name, a, c.want)
		}
	}
}

func TestABacklogFollowsTheInserts(t *testing.T) {
	for columns, want := range map[string]string{
		"id uuid, created_at time?":  "", // the relay finds that column itself
		"id key, created_at int":     "",
		"id number, created_at int":  "created_at",
		"id serial, created_at time": "",
	} {
		outbox := newTable("a.outbox", columns+", payload json, sent int")
		p := propose(t, config.ModeBinlog, "", outbox)
		p.takeOver([]backlog{counted(outbox, 2)})

		if got := p.Config.Tables[0].Snapshot.OrderBy; got != want {
			t.Errorf("%s: order_by is %q", columns, got)
		}
	}
}

func TestOnlyASoleDateHasOutcomes(t *testing.T) {
	for columns, want := range map[string]string{
		"sent_at time?, WasSuccessful bool 0":               "`WasSuccessful` IS NOT TRUE",
		"sent_at time?, last_error text":                    "LENGTH(`last_error`) > 0",
		"sent_at time?, next_retry_at time?":                "`next_retry_at` IS NOT NULL",
		"sent_at time?, last_retry_at time?":                "",
		"sent_at time?, has_failed bool":                    "`has_failed` <> 0",
		"sent_at time?, send_attempts bool, urgent bool":    "",
		"sent_at time?, last_error text, status char NEW":   "",
		"sent_at time?, TraceState char, sent_by_host char": "",
	} {
		outbox := outboxWith(columns)
		outbox.hasRecords = true

		var got []string
		for _, o := range outbox.outcomes() {
			got = append(got, o.failed)
		}
		if anyOf(got) != want {
			t.Errorf("%s: got %q", columns, got)
		}
	}
}
