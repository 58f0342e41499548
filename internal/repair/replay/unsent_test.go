package replay

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// rowWith returns a row of db.t whose columns all hold n, and are its primary key.
func rowWith(n int, columns ...string) *outboxread.Row {
	row := &outboxread.Row{Position: []byte("g:1"), Ordered: true}
	row.Table = &event.Table{Schema: "db", Name: "t"}
	for _, name := range columns {
		row.Table.Columns = append(row.Table.Columns, event.Column{Name: name, Type: event.ColumnLong, PrimaryKey: true})
		raw := binary.LittleEndian.AppendUint32(nil, uint32(n))
		row.Cells = append(row.Cells, event.Cell{State: event.CellValue, Raw: raw})
	}
	return row
}

func TestTheCommandForUnsentRows(t *testing.T) {
	const start = "outbox-relay replay --from table --table db.t "
	for name, c := range map[string]struct {
		key  []string
		q    Request
		want string
	}{
		"by id":       {key: []string{"id"}, want: start + "--ids 1..2"},
		"two columns": {key: []string{"a b", "c"}, want: start + "--key a%20b/c --ids 1/1,2/2"},
		"a copy":      {key: []string{"id"}, q: Request{Topic: "x"}, want: start + "--topic x --ids 1..2"},
		"one topic":   {key: []string{"id"}, q: Request{OnlyTopic: "x"}, want: start + "--only-topic x --ids 1..2"},
		"no key":      {},
	} {
		var rows unsentCollector
		for n := range 2 {
			rows.add("db.t", nameOf(rowWith(n+1, c.key...)), "bad", errors.New("bad"))
		}
		if got := strings.ReplaceAll(rows.groups[0].Command(c.q), "'", ""); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestThousandsOfLongIDsAreNamedInListsThatACommandAccepts(t *testing.T) {
	var rows unsentCollector
	for n := range 5000 {
		rows.add("db.t", rowName(fmt.Sprintf("%036d ", n)), "bad", errors.New("bad"))
	}
	var named int64
	for _, u := range rows.groups {
		ids, err := loss.ParseIDs(strings.Join(u.IDs, ","))
		if err != nil {
			t.Fatal(err)
		}
		named += ids.Count()
	}
	if named != 5000 || len(rows.groups) > 3 {
		t.Errorf("%d rows in %d lists", named, len(rows.groups))
	}
}

func TestOnlyTopicNamesTheUnsentRowsThatMayBelongToIt(t *testing.T) {
	for topic, want := range map[string]int{"mine": 1, "": 1, "other": 0} {
		for _, cause := range []error{new(router.Poison), unroutableError{errors.New("unfit"), "columns"}} {
			s := selectorOf(t, Request{OnlyTopic: "mine"}, false)
			taken, err := s.selectRow(rowWith(1, "id"), &router.Record{Topic: topic}, false, cause)
			if taken || err != nil || len(s.unsent.groups) != want {
				t.Errorf("%q, %T: taken %v, error %v, %d named", topic, cause, taken, err, len(s.unsent.groups))
			}
		}
	}
}

type timeNoter struct{ millis int64 }

func (n *timeNoter) Encode(_ context.Context, rec *router.Record) error {
	n.millis = rec.TimestampMillis
	return nil
}

func TestOnlyTheEncoderSeesARecordAsPast(t *testing.T) {
	var seen timeNoter
	rec := &router.Record{TimestampMillis: 9}
	AsOfEncoder{Encoder: &seen, At: time.UnixMilli(5)}.Encode(t.Context(), rec)
	if seen.millis != 5 || rec.TimestampMillis != 9 {
		t.Errorf("the encoder saw %d, and the record has %d", seen.millis, rec.TimestampMillis)
	}
}
