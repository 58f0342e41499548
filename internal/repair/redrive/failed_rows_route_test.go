package redrive

import (
	"io"
	"slices"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/deadletter"
	"outbox-relay/relay"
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
		encoder    relay.Encoder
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

		r := failedRowRouter{Outbox: &Outbox{Routes: router.Options{Rules: []router.Rule{c.rule}}, Encoder: c.encoder}}
		if got, err := r.possibleFingerprints(t.Context(), &c.row); (err != nil) != c.fails || !slices.Equal(got, want) {
			t.Errorf("%s: got %x and %v, want %x", name, got, err, want)
		}
	}
}
