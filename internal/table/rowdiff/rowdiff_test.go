package rowdiff

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

func outboxWith(mark event.Column) *event.Table {
	return &event.Table{Schema: "a", Name: "o", HasNames: true, HasSigns: true, Columns: []event.Column{
		{Name: "id", Type: event.ColumnTiny, PrimaryKey: true}, {Name: "payload", Type: event.ColumnJSON, Meta: 4}, mark,
	}}
}

var withStatus = outboxWith(event.Column{Name: "status", Type: event.ColumnVarchar, Meta: 64, Collation: 255})

const (
	// head is that of an UPDATE_ROWS with full images of three columns.
	head = "\x02\x00\x03\x07\x07"
	// aMark is a row of withStatus, with a NULL payload.
	aMark = "\x02\x01\x07PENDING" + "\x02\x01\x09PUBLISHED"
)

// newDetector publishes the rows 1 and 2, and warns only of the first.
func newDetector(tb testing.TB, report func(gtid.GTID, []rowlist.Entry)) *Detector {
	var rules []router.Rule
	for _, id := range []string{"1", "2"} {
		rules = append(rules, router.Rule{
			Table: "a.o", Preset: "none", Topic: "t", Key: "{id}", Value: "{payload}",
			When: map[string][]string{"id": {id}}, Otherwise: "ignore",
		})
	}
	routes, err := router.New(router.Options{Rules: rules})
	if err != nil {
		tb.Fatal(err)
	}
	return New(Options{Silent: map[int]bool{1: true}}, routes, report)
}

func TestOnlyRowsOfRulesThatWarnAreNamed(t *testing.T) {
	table := outboxWith(event.Column{Name: "published_at", Type: event.ColumnTimestamp, Nullable: true})
	var found []rowlist.Entry
	w := newDetector(t, func(_ gtid.GTID, f []rowlist.Entry) { found = f }).Watch()
	var u event.Updates
	for _, id := range []string{"\x01", "\x02", "\x03"} {
		pending, marked := "\x06"+id, "\x02"+id+"\x70\x00\x00\x00"
		u.Reset(table, event.TypeUpdateRows, []byte(head+pending+marked+marked+pending))
		for u.Next() {
			w.Add(table, u.Before, u.After, false)
		}
	}
	w.Commit(gtid.GTID{})
	if len(found) != 1 || found[0].ID != "1" || found[0].Reason != rowlist.PendingAgain {
		t.Errorf("found %+v", found)
	}
}

func TestWhichDeletionsAreEarly(t *testing.T) {
	row := func(id byte, status string) []event.Cell {
		return []event.Cell{
			{Raw: []byte{id}, State: event.CellValue}, {State: event.CellNull}, {Raw: []byte(status), State: event.CellValue},
		}
	}
	for name, c := range map[string]struct {
		action            outbox.Action
		inserted, deleted []event.Cell
		early             bool
	}{
		"a pending row":                   {action: outbox.Mark, deleted: row(1, "PENDING"), early: true},
		"a row of a rule without warning": {action: outbox.Mark, deleted: row(2, "PENDING"), early: true},
		"a row that the rules ignore":     {action: outbox.Mark, deleted: row(3, "PENDING")},
		"a published row":                 {action: outbox.Mark, deleted: row(1, "PUBLISHED")},
		"the relay's own deletion":        {action: outbox.Delete, deleted: row(1, "PENDING")},
		"a row of the same transaction":   {inserted: row(1, "PENDING"), deleted: row(1, "PENDING"), early: true},
		"an older row beside a new one":   {inserted: row(2, "PENDING"), deleted: row(1, "PENDING")},
	} {
		d, early := newDetector(t, nil), false
		d.options.Rules = outbox.Rules{
			{Table: catalog.TableName{Schema: "a", Name: "o"}, Policy: outbox.Policy{Action: c.action}},
		}
		d.OnEarlyDelete = func(string, time.Time) { early = true }
		w, inserts := d.Watch().(*transactionWatch), c.inserted != nil
		w.At(time.Now())
		if w.WantsDeletes(withStatus, inserts) {
			w.Delete(withStatus, c.deleted, inserts)
		}
		w.Compare(func(yield func(*binlog.Row) bool) { yield(&binlog.Row{Table: withStatus, Cells: c.inserted}) })
		w.Commit(gtid.GTID{})
		if early != c.early || early && w.WantsDeletes(withStatus, inserts) {
			t.Errorf("%s: early is %t, or further deletions are still decoded", name, early)
		}
	}
}

// marker returns a function that reads and classifies one mark.
func marker(tb testing.TB) func() {
	w, body := newDetector(tb, nil).Watch(), []byte(head+aMark)
	var u event.Updates
	return func() {
		u.Reset(withStatus, event.TypeUpdateRows, body)
		if !u.Next() {
			tb.Fatal(u.Err())
		}
		w.Add(withStatus, u.Before, u.After, false)
	}
}

func TestAMarkAllocatesNothing(t *testing.T) {
	if n := testing.AllocsPerRun(100, marker(t)); n > 0 {
		t.Errorf("%v allocations", n)
	}
}

func BenchmarkMark(b *testing.B) {
	mark := marker(b)
	for b.Loop() {
		mark()
	}
}

func FuzzStreamedUpdatesEqualThoseInMemory(f *testing.F) {
	for n := range len(head+aMark) + 1 {
		f.Add([]byte(head + aMark)[:n])
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		same := func(a, b event.Cell) bool { return !mayChange(a, b) && !mayChange(b, a) }
		for _, typ := range []event.Type{event.TypeUpdateRows, event.TypeUpdateRowsV1, event.TypePartialUpdateRows} {
			var whole, streamed event.Updates
			whole.Reset(withStatus, typ, body)
			streamed.ResetStream(withStatus, typ, bytes.NewReader(body), len(body))
			for whole.Next() {
				if !streamed.Next() || !slices.EqualFunc(whole.After, streamed.After, same) {
					t.Fatalf("%v is streamed as %v", whole.After, streamed.After)
				}
			}
			if streamed.Next() || (whole.Err() != nil) != errors.Is(streamed.Err(), event.ErrMalformed) {
				t.Fatalf("they end with %v and %v", whole.Err(), streamed.Err())
			}
		}
	})
}
