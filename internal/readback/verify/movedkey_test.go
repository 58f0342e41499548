package verify

import (
	"testing"
	"time"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/testkit/sandbox"
)

// Row 20 has no record. Its key was in partition 0, which is compacted, and now belongs in the new partition 1.
func TestNewPartitionsDoNotMakeCompactedRowsMissing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		ids  []int64 // of the key's record in each partition
		want Status
	}{
		"the key has not moved yet":   {[]int64{21}, Compacted},
		"replaced before the move":    {[]int64{21, 22}, Compacted},
		"lost at the move":            {[]int64{19, 22}, Missing},
		"the key's last row was lost": {[]int64{18, 19}, Missing},
	} {
		v := &Verifier{Rows: new(outboxread.Reader), Progress: new(outboxread.Progress), TempDir: t.TempDir()}
		r := v.NewWindow(t.Context(), false, nil).run
		r.tables.add("a.b", &table{})
		r.topics.add("t", &topic{
			Partitions: 2, Compacted: true,
			partitions: []partition{{end: 9, recordCount: 1}, {end: 1, recordCount: 1}},
		})
		now := time.Now().UnixMilli()
		add := func(e entry, id int64) {
			e.content, e.identity = uint64(id), uint64(id)
			e.numericID = id
			e.kafkaMillis = now
			e.ids |= hasID
			sandbox.Require(t, r.store.add(t.Context(), &e))
		}
		add(entry{kind: kindTableRow, timing: isInInsertOrder, partition: 1}, 20)
		for n, id := range c.ids {
			add(entry{kind: kindRecord, at: recordLocation{partition: int32(n)}}, id)
		}
		report, err := r.join(t.Context())
		sandbox.Require(t, err)
		report.Close()
		if report.Counts[c.want] != 1 {
			t.Errorf("%s: the rows are %v, want one %v", name, report.Counts, c.want)
		}
	}
}
