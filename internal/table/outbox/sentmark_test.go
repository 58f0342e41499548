package outbox

import (
	"testing"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
)

func TestWhichRowsATableCallsSent(t *testing.T) {
	t.Parallel()
	type columns = []catalog.Column
	column := func(name string, kind event.ColumnType, initial string) catalog.Column {
		return catalog.Column{Name: name, Type: kind, Meta: 1, Nullable: true, Default: initial}
	}
	enum := func(name, initial string) catalog.Column {
		c := column(name, event.ColumnEnum, initial)
		c.Members = []string{"NEW", "SENT", "ERROR"}
		return c
	}
	state, code := enum("state", "NEW"), column("status", event.ColumnTiny, "0")
	date := column("sent_at", event.ColumnLongLong, "0")

	for name, c := range map[string]struct {
		columns columns
		policy  Policy
		want    string
	}{
		"a status before a date":  {columns: columns{date, state}, want: "LOWER(`state`) IN ('sent')"},
		"a flag":                  {columns: columns{column("isSent", event.ColumnBit, "b'0'")}, want: "`isSent` = 1"},
		"an inverted flag":        {columns: columns{column("pending", event.ColumnTiny, "1")}, want: "`pending` = 0"},
		"a code and a date":       {columns: columns{code, date}, want: "`sent_at` > 0"},
		"a code":                  {columns: columns{code}},
		"the status of an order":  {columns: columns{enum("order_status", "NEW")}},
		"two statuses":            {columns: columns{state, enum("status", "NEW")}},
		"sent by default":         {columns: columns{enum("state", "SENT")}},
		"a flag that starts set":  {columns: columns{column("sent", event.ColumnBit, "b'1'")}},
		"a date from the INSERT":  {columns: columns{column("sent_at", event.ColumnDatetime, "CURRENT_TIMESTAMP")}},
		"configured values":       {columns: columns{state}, policy: Policy{Values: Values{Published: "ERROR"}}},
		"configured as pending":   {columns: columns{state}, policy: Policy{Values: Values{Pending: "SENT"}}},
		"configured to have none": {columns: columns{state, date}, policy: Policy{Columns: Columns{Status: Unused}}},
	} {
		var got string
		if m := FindSentMark(c.policy, &catalog.Table{Columns: c.columns}); m != nil {
			got = m.Condition()
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
