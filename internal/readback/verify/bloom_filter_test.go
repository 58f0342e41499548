package verify

import (
	"strconv"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

func TestAFullFilterRejectsNoRecordOfARow(t *testing.T) {
	t.Parallel()
	var f bloomFilter
	for n := range uint64(fullFilterRows + 100) {
		row := entry{content: combineHashes(n, 1), identity: combineHashes(n, 2)}
		f.add(&row)
		if !f.mayMatch(&row) {
			t.Fatalf("the record of row %d is rejected", n)
		}
	}
}

func TestAWindowSortsForeignRecordsOnlyUnderCompaction(t *testing.T) {
	t.Parallel()
	const rows, records = 100, 10_000
	message := func(id int, value string) *sarama.ConsumerMessage {
		header := &sarama.RecordHeader{Key: []byte("id"), Value: []byte(strconv.Itoa(id))}
		return &sarama.ConsumerMessage{
			Topic: "t", Offset: int64(id), Value: []byte(value), Headers: []*sarama.RecordHeader{header},
		}
	}
	for _, compacted := range []bool{false, true} {
		v := &Verifier{
			Rows: new(outboxread.Reader), Progress: new(outboxread.Progress), IDHeaders: []string{"id"}, TempDir: t.TempDir(),
		}
		w := v.NewWindow(t.Context(), false, nil)
		t.Cleanup(w.Close)
		w.run.store.digests = nil // they would keep the rows and their records from the sorter
		shared := &topic{name: "t", partitions: make([]partition, 1)}
		shared.Compacted = compacted
		for id := range rows {
			var rec router.Record
			fillRecord(&rec, message(id, strconv.Itoa(id%2))) // half of them differ from their records
			row := w.run.builder.hasher.entryOf(&rec)
			row.kind = kindTableRow
			sandbox.Require(t, w.run.store.addRow(t.Context(), &row, 0))
		}
		add := w.run.records.recordAdder(t.Context(), w.run.topics.add("t", shared))
		for id := range records {
			sandbox.Require(t, add(message(id, "0")))
		}
		var own, foreign int
		sandbox.Require(t, w.run.store.entries.each(t.Context(), func(e *entry) error {
			if e.at.offset >= rows {
				foreign++
			} else if !e.isRow() {
				own++
			}
			return nil
		}, nil))
		if own != rows || compacted && foreign != records-rows || !compacted && foreign > records/100 {
			t.Errorf("compacted %t: sorted %d records of rows and %d others", compacted, own, foreign)
		}
	}
}

func TestAThoroughFilterGrowsWithItsRows(t *testing.T) {
	t.Parallel()
	const rows = 2 * fullFilterRows
	entryOf := func(n uint64) *entry {
		return &entry{content: combineHashes(n, 1), identity: combineHashes(n, 2),
			key: combineHashes(n, 3)}
	}
	f := bloomFilter{isGrowable: true}
	for n := range uint64(rows) {
		f.add(entryOf(n))
	}

	passed := 0
	for n := range uint64(rows) {
		if own := entryOf(n); !f.mayMatch(own) || !f.mayReplace(own) {
			t.Fatalf("the record of row %d is rejected", n)
		}
		if f.mayMatch(entryOf(rows + n)) {
			passed++
		}
	}
	if passed > rows/8 {
		t.Errorf("%d of %d other records pass", passed, rows)
	}
}
