//tier:long

package verify

import (
	"testing"
	"time"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/testkit/sandbox"
)

// The row has id 20 and transaction 7. Compaction has left one record of its key.
func TestTheLastCommitOfAKeyReplacesTheOthers(t *testing.T) {
	t.Parallel()
	const server, other = "3e11fa47-71ca-11e1-9e33-c80aa9429562", "4e11fa47-71ca-11e1-9e33-c80aa9429562"
	for name, c := range map[string]struct {
		id, later   int64 // the record's id, and its milliseconds after the row
		transaction string
		kind        entryKind
		inTable     bool // the record's row was read from the table, and is dated by the start of its transaction
		want        Status
	}{
		"a later row":            {21, 5000, server + ":8", kindRecord, false, Compacted},
		"a long transaction":     {10, 5000, server + ":8", kindRecord, false, Compacted},
		"in the same second":     {10, 0, server + ":8", kindRecord, false, Compacted},
		"read from the table":    {10, 5000, server + ":8", kindRecord, true, Compacted},
		"of another pass, no id": {0, 5000, server + ":8", kindForeignRecord, false, Compacted},
		"an earlier commit":      {21, 0, server + ":6", kindRecord, false, Missing},
		"from before a reset":    {10, -5000, server + ":900", kindRecord, false, Missing},
		"from before a failover": {10, 0, other + ":900", kindRecord, false, Missing},
		"an older row, replayed": {10, 5000, "", kindRecord, false, Unknown},
	} {
		v := &Verifier{Rows: new(outboxread.Reader), Progress: new(outboxread.Progress), TempDir: t.TempDir()}
		r, now := v.NewWindow(t.Context(), false, nil).run, time.Now().Unix()*1000
		r.tables.add("a.b", &table{})
		r.topics.add("t", &topic{
			Partitions: 1, Compacted: true, partitions: []partition{{end: 9, recordCount: 1}},
		})
		add := func(e entry, id int64, transaction string) {
			e.content, e.identity, e.numericID, e.ids = uint64(id), uint64(id), id, e.ids|hasID
			r.topics.setGTID(&e, []byte(transaction))
			sandbox.Require(t, r.store.add(t.Context(), &e))
		}
		add(entry{kind: kindBinlogRow, seq: 2, timing: isInInsertOrder, kafkaMillis: now}, 20, server+":7")
		add(entry{kind: c.kind, kafkaMillis: now + c.later}, c.id, c.transaction)
		if c.inTable {
			add(entry{kind: kindTableRow, seq: 1, timing: isInInsertOrder, kafkaMillis: now - 60_000}, c.id, "")
		}
		report, err := r.join(t.Context())
		sandbox.Require(t, err)
		if report.Close(); report.Counts[c.want] != 1 {
			t.Errorf("%s: the rows are %v, want one %v", name, report.Counts, c.want)
		}
	}
}
