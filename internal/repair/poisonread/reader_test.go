package poisonread

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"outbox-relay/binlog/event"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/recordsize"
	"outbox-relay/internal/kafka/republish"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// server has rows such as "7=k", with an id and a key. The rule rejects one without a key, such as "7=".
type server struct{ logged, table string }

var layout = &event.Table{Schema: "app", Name: "o", HasNames: true, HasSigns: true, Columns: []event.Column{
	{Name: "id", Type: event.ColumnVarchar, Meta: 40, Collation: 255, Visible: true},
	{Name: "k", Type: event.ColumnVarchar, Meta: 40, Collation: 255, Visible: true},
}}

func each(rows string, logged bool, visit func(*outboxread.Row) error) (err error) {
	for n, text := range strings.Fields(rows) {
		row := &outboxread.Row{FromBinlog: logged, Position: fmt.Appendf(nil, "g:%d", n), Micros: 5000}
		for value := range strings.SplitSeq(text, "=") {
			cell := event.Cell{State: event.CellValue, Raw: []byte(value)}
			if value == "" {
				cell = event.Cell{State: event.CellNull}
			}
			row.Cells = append(row.Cells, cell)
		}
		row.Table, row.ID = layout, row.Cells[0].Raw
		if !logged {
			row.Position = fmt.Appendf(nil, "snapshot:app.o:%s", row.ID)
		}
		err = errors.Join(err, visit(row))
	}
	return err
}

func (s *server) ReadAfter(
	_ context.Context, _ *checkpoint.Checkpoint, _ outboxread.Selection, visit func(*outboxread.Row) error,
) error {
	return each(s.logged, true, visit)
}

func (s *server) ReadTable(
	_ context.Context, _ *outboxread.Table, _ outboxread.Selection, _ outboxread.Scan, visit func(*outboxread.Row) error,
) (outboxread.TimeSource, error) {
	return outboxread.TimeSource{}, each(s.table, false, visit)
}

func readerOf(t *testing.T, s *server) Reader {
	rule := router.Rule{Table: "app.o", Preset: "none", Topic: "orders", Key: "{k}", Value: "v"}
	rule.Headers = []router.HeaderRule{{Name: "id", Value: "{id}"}}
	rules, err := router.New(router.Options{Rules: []router.Rule{rule}})
	if err != nil {
		t.Fatal(err)
	}
	return Reader{Rules: &outboxread.Reader{Router: rules}, Server: s, IDHeaders: []string{"id"}}
}

func TestCount(t *testing.T) {
	for name, c := range map[string]struct {
		logged, table, want string
		skipped             string
		otherPolicy         bool
	}{
		"each state": {logged: "1= 2=k 3= 4=", table: "1=k 2=k 3=", want: "1 corrected,3 still_bad,4 gone,"},

		"a sound row has reused the id": {logged: "1= 1=k", table: "1=k", want: "1 gone,"},
		"a bad row has reused the id":   {logged: "1= 1=", table: "1=k", want: "1 gone,1 corrected,"},
		"an earlier row had the id":     {logged: "1=k 1=", table: "1=k", want: "1 corrected,"},
		"no id":                         {logged: "=", want: " still_bad,"},
		"a stored skip":                 {logged: "1= 2=", table: "1=k 2=k", skipped: "g:0#0", want: "2 corrected,"},
		"another policy":                {logged: "1=", otherPolicy: true},
		"the id is not unique":          {logged: "1=", table: "1=k 1=", want: "several rows have the id 1"},
	} {
		from := &checkpoint.Checkpoint{Skips: []checkpoint.Skip{{Position: c.skipped}}}
		halts := func(int) bool { return !c.otherPolicy }
		count, err := readerOf(t, &server{c.logged, c.table}).CountPoisonRows(t.Context(), from, halts)

		var got string
		if err != nil {
			got = err.Error()
		} else {
			for _, r := range count.Rows {
				got += fmt.Sprintf("%s %s,", r.ID, r.State)
			}
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestAVersionTakesThePlaceOfItsInsert(t *testing.T) {
	s := &server{logged: "1=k 2= 3=", table: "2=k 3=k"}
	r := readerOf(t, s)
	count, err := r.CountPoisonRows(t.Context(), new(checkpoint.Checkpoint), func(int) bool { return true })
	if err != nil {
		t.Fatal(err)
	}

	s.table = "2=k 3=other"
	versions, err := r.ReadVersions(t.Context(), count.Rows)
	if err != nil || versions[1].Record != nil || versions[1].Sum == count.Rows[1].Sum {
		t.Fatalf("the changed row: %+v, %v", versions, err)
	}

	rec := versions[0].Record
	_, marked := republish.TimeOf(rec)
	position := string(rec.Headers[len(rec.Headers)-1].Value)
	if !marked || position != "g:1#0" || rec.TimestampMillis != 5 || string(rec.Key) != "k" {
		t.Errorf("the record: %+v", rec)
	}

	r.IDHeaders = nil
	if versions, err = r.ReadVersions(t.Context(), count.Rows); err != nil {
		t.Fatal(err)
	}
	rec = versions[0].Record
	if string(rec.Headers[len(rec.Headers)-1].Value) != "snapshot:app.o:2#0" || string(rec.Position) != "g:1#0" {
		t.Errorf("the record without an id: %+v", rec)
	}
}

func TestOnlyARowThatKafkaWouldRefuseCountsAsTooLarge(t *testing.T) {
	large := strings.Repeat("k", 2000)
	s := &server{logged: "1=" + large + " 2=" + large + " 3= 4=k", table: "1=k 2=" + large + " 3=" + large + " 4=k"}

	for limit, want := range map[recordsize.Limit]string{
		{Bytes: 1000}:                     "1 corrected,2 still_bad,3 still_bad,",
		{Bytes: 1000, Compression: "lz4"}: "3 corrected,",
		{Bytes: 5000}:                     "3 corrected,",
		{}:                                "3 corrected,",
	} {
		r := readerOf(t, s)
		r.TopicLimit = func(context.Context, string) recordsize.Limit { return limit }
		count, err := r.CountPoisonRows(t.Context(), new(checkpoint.Checkpoint), func(int) bool { return true })
		if err != nil {
			t.Fatal(err)
		}

		var got string
		for _, row := range count.Rows {
			got += fmt.Sprintf("%s %s,", row.ID, row.State)
		}
		if got != want || (len(count.Limits) > 0) != (len(count.Rows) > 1) {
			t.Errorf("%+v: got %q and %v, want %q", limit, got, count.Limits, want)
		}
	}
}
