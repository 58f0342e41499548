package redrive

import (
	"io"
	"slices"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/sink"
	"outbox-relay/router"
)

func TestWhichDeadLettersAFailedRowCanHave(t *testing.T) {
	const utf8mb4 = 255
	table := &event.Table{Schema: "app", Name: "o", HasNames: true, Columns: []event.Column{
		{Name: "payload", Type: event.ColumnVarchar, Meta: 200, Collation: utf8mb4},
		{Name: "state", Type: event.ColumnVarchar, Meta: 200, Collation: utf8mb4},
	}}
	cells := []event.Cell{{State: event.CellValue, Raw: []byte("v")}, {State: event.CellValue, Raw: []byte("no topic")}}
	both := []string{"row app.o:7", ""}
	framed := router.Rule{Topic: "t", Subject: "s"}

	for name, c := range map[string]struct {
		rule       router.Rule
		row        afterpublish.FailedRow
		encoder    sink.Encoder
		identities []string
		fails      bool
	}{
		"failed":         {rule: router.Rule{Topic: "t"}, identities: both},
		"only pending":   {rule: router.Rule{Topic: "t"}, row: afterpublish.FailedRow{Pending: true}, identities: both[:1]},
		"a marked value": {rule: router.Rule{Topic: "t"}, row: afterpublish.FailedRow{MarkingColumns: []int{0}}},
		"left out":       {rule: router.Rule{Topic: "t", When: map[string][]string{"state": {"new"}}}},
		"ignored":        {rule: router.Rule{Topic: "t", When: map[string][]string{"state": {"new"}}, Otherwise: "ignore"}},
		"a bad topic":    {rule: router.Rule{Topic: "{state}"}},
		"no encoder":     {rule: framed, identities: both},
		"no registry":    {rule: framed, encoder: failingEncoder{io.EOF}, fails: true},
	} {
		c.rule.Table, c.rule.Preset, c.rule.Key, c.rule.Value = "app.o", "none", "k", "{payload}"
		c.row.Row, c.row.Name = &binlog.Row{Table: table, Cells: cells}, []byte("app.o:7")
		var want []fingerprint
		for _, identity := range c.identities {
			want = append(want, fingerprintOf("app.o", "t", []byte("k"), identity, deadletter.HashOf([]byte("v"))))
		}

		r := failedRowRouter{Outbox: &Outbox{Encoder: c.encoder}, routes: router.Options{Rules: []router.Rule{c.rule}}}
		if got, err := r.possibleFingerprints(t.Context(), &c.row); (err != nil) != c.fails || !slices.Equal(got, want) {
			t.Errorf("%s: got %x and %v, want %x", name, got, err, want)
		}
	}
}

func TestAFailedRowMatchesADeadLetterOfEarlierRules(t *testing.T) {
	const utf8mb4 = 255
	row := &afterpublish.FailedRow{Name: []byte("app.o:7"), Row: &binlog.Row{
		Table: &event.Table{Schema: "app", Name: "o", HasNames: true, Columns: []event.Column{
			{Name: "payload", Type: event.ColumnVarchar, Meta: 200, Collation: utf8mb4},
		}},
		Cells: []event.Cell{{State: event.CellValue, Raw: []byte("v")}},
	}}
	withHeader := func(value string) failedRowRouter {
		rule := router.Rule{
			Table: "app.o", Preset: "none", Topic: "t", Key: "k", Value: "{payload}",
			Headers: []router.HeaderRule{{Name: "h", Value: value}},
		}
		return failedRowRouter{Outbox: new(Outbox), routes: router.Options{Rules: []router.Rule{rule}}}
	}
	published := &router.Record{Partition: router.AnyPartition, Headers: []router.Header{{Key: "h", Value: []byte("old")}}}
	letter := deadLetter{headers: hashHeaders(published), headerNames: headerNames(published)}
	own := fingerprintOf("app.o", "t", []byte("k"), "row app.o:7", deadletter.HashOf([]byte("v")))

	for name, c := range map[string]struct {
		headers []string // of today's rule, and then of the earlier ones
		matches bool
	}{
		"today's rule":              {[]string{"old", "older"}, true},
		"an earlier rule":           {[]string{"new", "old"}, true},
		"after a rule that misfits": {[]string{"new", "{dropped}", "old"}, true},
		"no rule":                   {[]string{"new", "older"}, false},
	} {
		var routers []failedRowRouter
		for _, value := range c.headers {
			routers = append(routers, withHeader(value))
		}
		got, f, err := candidateFor(t.Context(), routers, row, deadLetterIndex{own: {letter}})
		if err != nil || f != own || got.matches(letter) != c.matches {
			t.Errorf("%s: got %+v and %v", name, got, err)
		}
	}
}
