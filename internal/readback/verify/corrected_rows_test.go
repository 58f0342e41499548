package verify

import (
	"testing"
	"time"

	"outbox-relay/internal/kafka/republish"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

func TestWhichRecordIsThatOfACorrectedRow(t *testing.T) {
	committed := time.Now()
	for name, c := range map[string]struct {
		position, id            string
		after                   time.Duration
		relayed, repaired, want bool
	}{
		"its key":                {position: "snapshot:app.o:7", want: true},
		"its table and id":       {position: "snapshot:app.o:eu,7", id: "7", want: true},
		"another id":             {position: "snapshot:app.o:70", id: "70"},
		"another table":          {position: "snapshot:app.other:7", id: "7"},
		"from the binlog":        {position: "3d70682c-0459-11f2-9440-02fc00000001:7", id: "7"},
		"from a snapshot":        {position: "snapshot:app.o:7", relayed: true},
		"before its commit":      {position: "snapshot:app.o:7", after: -time.Hour},
		"an id alone":            {id: "7"},
		"an id and a stored end": {id: "7", repaired: true, want: true},
	} {
		rec := &router.Record{Headers: []router.Header{{Key: "id", Value: []byte(c.id)}}}
		if c.position != "" {
			rec.Headers = append(rec.Headers, router.Header{Key: router.PositionHeader, Value: []byte(c.position + "#0")})
		}
		if !c.relayed {
			rec = republish.Marked(rec, committed.Add(c.after))
		}

		rows := map[rowName]*deletedPoisonRow{{"app.o", "7"}: {entry{commitMillis: committed.UnixMilli()}, c.repaired}}
		if got := findRowByTableAndID(rec, rows, []string{"app.o"}, []string{"id"}) != nil; got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestWhichRecordHasReplacedAnInsert(t *testing.T) {
	committed := time.Now()
	for name, c := range map[string]struct {
		position      string
		after         time.Duration
		relayed, want bool
	}{
		"its position":              {position: "g:7#1", want: true},
		"another row":               {position: "g:7#10"},
		"without the replay header": {position: "g:7#1", relayed: true},
		"before a reuse of GTIDs":   {position: "g:7#1", after: -time.Hour},
	} {
		rec := &router.Record{Headers: []router.Header{{Key: router.PositionHeader, Value: []byte(c.position)}}}
		if !c.relayed {
			rec = republish.Marked(rec, committed.Add(c.after))
		}

		rows := map[string]*deletedPoisonRow{"g:7#1": {entry: entry{commitMillis: committed.UnixMilli()}}}
		if got := findRowByPosition(rec, rows) != nil; got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestNoCorrectionIsSoughtForAnIDThatWasUsedAgain(t *testing.T) {
	for otherTable, want := range map[int32]int{0: 0, 1: 1} {
		r := (&Verifier{Rows: new(outboxread.Reader)}).newRun(Request{})
		r.tables.add("a", &table{name: "a"})
		r.tables.add("b", &table{name: "b"})
		bad := entry{kind: kindBinlogRow, seq: 1, id: []byte("7")}
		sandbox.Require(t, r.store.add(t.Context(), &bad))
		sandbox.Require(t, r.store.add(t.Context(), &entry{kind: kindTableRow, seq: 2, id: bad.id, table: otherTable}))

		j := r.newJoiner(t.Context())
		j.deletedPoisonRows = []*deletedPoisonRow{{entry: bad}}
		if sought, err := j.newCorrectionTargets(); err != nil || len(sought.byName) != want {
			t.Errorf("with the id in table %d: %v, %v", otherTable, sought, err)
		}
	}
}
