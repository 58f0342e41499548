package poisonread

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/go-mysql-org/go-mysql/mysql"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/recordsize"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

var errUnavailable = errors.New("unavailable")

// keyEncoder rejects a record with the key "misfit", and is unavailable for one with the key "down".
type keyEncoder struct{}

func (keyEncoder) Encode(_ context.Context, rec *router.Record) error {
	errs := map[string]error{"misfit": &router.Poison{Reason: router.ReasonSchemaMismatch}, "down": errUnavailable}
	return errs[string(rec.Key)]
}

// unreliableServer gives the logged rows valid GTIDs from 1 on, and can fail after the rows of a read.
type unreliableServer struct {
	server
	binlogErr, tableErr error
}

const sourceUUID = "3e11fa47-71ca-11e1-9e33-c80aa9429562"

func (s *unreliableServer) ReadAfter(
	_ context.Context, _ *checkpoint.Checkpoint, _ outboxread.Selection, visit func(*outboxread.Row) error,
) error {
	n := 0
	return cmp.Or(each(s.logged, true, func(row *outboxread.Row) error {
		n++
		row.Position = fmt.Appendf(nil, "%s:%d", sourceUUID, n)
		return visit(row)
	}), s.binlogErr)
}

func (s *unreliableServer) ReadTable(
	_ context.Context, _ *outboxread.Table, _ outboxread.Selection, _ outboxread.Scan, visit func(*outboxread.Row) error,
) (outboxread.TimeSource, error) {
	return outboxread.TimeSource{}, cmp.Or(each(s.table, false, visit), s.tableErr)
}

// routingReader ignores rows with the key "ignored". The topic "small" is too small for any record.
func routingReader(t *testing.T, s Server, topic string) Reader {
	rules, err := router.New(router.Options{Rules: []router.Rule{{
		Table: "app.o", Preset: "none", Topic: topic, Key: "{k}", Value: "v",
		WhenNot: map[string][]string{"k": {"ignored"}}, Otherwise: "ignore",
	}}})
	if err != nil {
		t.Fatal(err)
	}

	limitOf := func(_ context.Context, topic string) recordsize.Limit {
		return map[string]recordsize.Limit{"small": {Bytes: 1}}[topic]
	}
	return Reader{Rules: &outboxread.Reader{Router: rules, Encoder: keyEncoder{}}, Server: s, TopicLimit: limitOf}
}

func statesOf(count *permit.Count, err error) string {
	if err != nil {
		return "error"
	}

	var states []string
	for _, r := range count.Rows {
		states = append(states, fmt.Sprintf("%s %s", r.ID, r.State))
	}
	return strings.Join(states, ", ")
}

func alwaysHalts(int) bool { return true }

// A counted row may be discarded, so a failed lookup must not make it gone or bad.
func TestARowIsCountedOnlyOnEvidence(t *testing.T) {
	for name, c := range map[string]struct {
		logged, table, topic, stalled string
		binlogErr, tableErr           error
		firstPassed, otherPolicy      bool
		want                          string
	}{
		"the binlog breaks off":    {logged: "1=", binlogErr: errUnavailable, want: "error"},
		"the table cannot be read": {logged: "1=", tableErr: errUnavailable, want: "error"},
		"the table was dropped": {
			logged: "1=", tableErr: &mysql.MyError{Code: mysql.ER_NO_SUCH_TABLE}, want: "1 gone",
		},
		"the INSERT cannot be framed":  {logged: "1=down", want: "error"},
		"the row cannot be framed":     {logged: "1=", table: "1=down", want: "error"},
		"the schema rejects the row":   {logged: "1=", table: "1=misfit", want: "1 still_bad"},
		"the rule now ignores the row": {logged: "1=", table: "1=ignored", want: "1 still_bad"},
		"a large row was passed":       {logged: "1=small 2=small", firstPassed: true, want: "2 gone"},
		"a large row does not halt":    {logged: "1=small", otherPolicy: true},
		"rows wait for a topic": {
			logged: "1=a 2=b 3=a 4=a", table: "1=b 2=b 3=a", stalled: "a", want: "1 corrected, 3 still_bad, 4 gone",
		},
		"other rows do not wait":        {logged: "1=k 2=ignored 3=", topic: "a", stalled: "a", want: "1 gone"},
		"a row was passed in the stall": {logged: "1=a 2=a", stalled: "a", firstPassed: true, want: "2 gone"},
		"the topic has no schema":       {logged: "1=down", table: "1=down", stalled: "down", want: "1 still_bad"},
		"the rule does not fit":         {logged: "1=a", topic: "{gone}", stalled: "a", want: "error"},
	} {
		s := &unreliableServer{server{c.logged, c.table}, c.binlogErr, c.tableErr}
		r, from := routingReader(t, s, cmp.Or(c.topic, "{k}")), new(checkpoint.Checkpoint)
		if c.firstPassed {
			first, _ := gtid.ParseSet(sourceUUID + ":1")
			from.Stalled = &checkpoint.Stalled{Through: first, LatestMicros: 5000}
		}

		var got string
		if c.stalled != "" {
			got = statesOf(r.CountStalledRows(t.Context(), from, c.stalled))
		} else {
			got = statesOf(r.CountPoisonRows(t.Context(), from, func(int) bool { return !c.otherPolicy }))
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestACountEndsAtItsLimit(t *testing.T) {
	c := counter{
		from: new(checkpoint.Checkpoint), count: &permit.Count{Rows: make(permit.Rows, permit.MaxRows-1)},
	}
	for _, wantMore := range []bool{false, true} {
		_ = each("=", true, func(row *outboxread.Row) error {
			c.addInsert(row, router.ReasonNullKey)
			return nil
		})
		if len(c.count.Rows) != permit.MaxRows || c.count.HasMore != wantMore {
			t.Errorf("%d rows are counted, and More is %t, want %t", len(c.count.Rows), c.count.HasMore, wantMore)
		}
	}
}

func TestACorrectedRowMustFitTogetherWithTheHeaderOfARepair(t *testing.T) {
	r := readerOf(t, &server{logged: "1=", table: "1=k"})
	var plain router.Record
	if err := each("1=k", false, func(row *outboxread.Row) error {
		_, err := r.Rules.Route(row, row.Micros, &plain)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	limit := recordsize.Limit{Bytes: 1}
	for new(recordsize.Meter).Exceeds(&plain, limit) {
		limit.Bytes++
	}

	r.TopicLimit = func(context.Context, string) recordsize.Limit { return limit }
	if got := statesOf(r.CountPoisonRows(t.Context(), new(checkpoint.Checkpoint), alwaysHalts)); got != "1 still_bad" {
		t.Errorf("got %q, want a row that is still bad", got)
	}
}

func TestOnlyARowThatIsCorrectedAndRoutedGetsARecord(t *testing.T) {
	s := &unreliableServer{logged: "1= 2= 3= 4="}
	r := routingReader(t, s, "orders")
	count, err := r.CountPoisonRows(t.Context(), new(checkpoint.Checkpoint), alwaysHalts)
	if err != nil {
		t.Fatal(err)
	}

	s.table = "1=k 2=k 3=ignored"
	if got := statesOf(count,
		r.ClassifyByRouting(t.Context(), count.Rows)); got != "1 corrected, 2 corrected, 3 still_bad, 4 gone" {
		t.Errorf("the survey has found %q", got)
	}

	count.Rows[1].State, count.Rows[2].State = permit.Gone, permit.Corrected
	versions, err := r.ReadVersions(t.Context(), count.Rows)
	for i, v := range versions {
		if err != nil || (v.Record != nil) != (i == 0) {
			t.Errorf("row %d has the record %+v, and the error is %v", i+1, v.Record, err)
		}
	}

	s.tableErr = errUnavailable
	if err := r.ClassifyByRouting(t.Context(), count.Rows); !errors.Is(err, errUnavailable) {
		t.Errorf("the survey of an unreadable table returns %v", err)
	}
}

// A row that a lookup misses would stay gone, and could be discarded.
func TestASurveyFindsRowsInEveryBatchAndTableByTheirOwnKey(t *testing.T) {
	named := func(name poison.Name) permit.Row {
		return permit.Row{Name: name, State: permit.Gone}
	}
	rows := slices.Repeat(permit.Rows{named(poison.Name{Table: "app.a", ID: "9"})}, permit.BatchRows+1)
	rows = append(rows, named(poison.Name{Table: "app.o", Key: loss.ID("id", "k"), ID: loss.ID("1", "k")}))
	r := readerOf(t, &server{table: "1=k"})

	if err := r.ClassifyByRouting(t.Context(), rows); err != nil || rows[len(rows)-1].State != permit.Corrected {
		t.Errorf("the last row is %s, and the error is %v", rows[len(rows)-1].State, err)
	}
	if err := r.ClassifyByRouting(t.Context(), permit.Rows{named(poison.Name{Table: "`", ID: "1"})}); err == nil {
		t.Error("an invalid table name is accepted")
	}
}

func TestTheExactNameOfATableIsPreferred(t *testing.T) {
	r := Reader{Rules: &outboxread.Reader{}}
	for _, name := range []string{"Orders", "orders"} {
		r.Rules.Tables = append(r.Rules.Tables, outboxread.Table{Name: catalog.TableName{Schema: "app", Name: name}})
	}

	for name, want := range map[string]string{"orders": "orders", "ORDERS": "Orders", "other": "other"} {
		if got, err := r.findTable("app." + name); err != nil || got.Name.Name != want {
			t.Errorf("%s: got %v and %v, want %s", name, got.Name, err, want)
		}
	}
}

func TestEachVersionOfARowHasItsOwnOddChecksum(t *testing.T) {
	text := func(raw ...byte) event.Cell { return event.Cell{State: event.CellValue, Raw: raw} }
	const state = byte(event.CellValue)

	seen := map[uint64]bool{}
	for _, cells := range [][]event.Cell{
		{text(), text()}, {text(), {State: event.CellNull}}, {text(state, 0), text()}, {text(), text(state, 0)},
		{text(1)}, {text(2)},
	} {
		sum := checksumOf(cells)
		if seen[sum] || sum%2 == 0 { // an odd sum is never 0, which stands for a row that is gone
			t.Errorf("%v has the checksum %d", cells, sum)
		}
		seen[sum] = true
	}
}
