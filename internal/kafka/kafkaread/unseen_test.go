package kafkaread

import (
	"slices"
	"testing"

	"github.com/IBM/sarama"
)

// Offsets 0 and 1 are aborted, 2 is their marker, and compaction has removed what was between 3 and 6.
func TestBothReadersCountMarkersAndAbortedRecords(t *testing.T) {
	t.Parallel()
	raw := slices.Concat(sealed(0, 2, transactional, twoRecords()), sealed(2, 1, control|transactional, nil),
		sealed(7, 2, transactional, twoRecords()))
	fetch := func(*sarama.FetchRequest) (*sarama.FetchResponse, error) {
		two := []*sarama.Record{{}, {OffsetDelta: 1}}
		block := &sarama.FetchResponseBlock{
			AbortedTransactions: []*sarama.AbortedTransaction{{}},
			RecordsSet: []*sarama.Records{
				{RecordBatch: &sarama.RecordBatch{LastOffsetDelta: 1, IsTransactional: true, Records: two}},
				{RecordBatch: &sarama.RecordBatch{FirstOffset: 2, Control: true, Records: two[:1]}},
				{RecordBatch: &sarama.RecordBatch{FirstOffset: 7, LastOffsetDelta: 1, IsTransactional: true, Records: two}},
			},
		}
		return &sarama.FetchResponse{Blocks: map[string]map[int32]*sarama.FetchResponseBlock{"": {0: block}}}, nil
	}

	for _, c := range []struct{ from, end, want int64 }{{0, 9, 3}, {1, 9, 2}, {0, 1, 1}, {0, 2, 2}, {2, 9, 1}} {
		var together, alone int64
		u := cursor{From: c.from, End: c.end, Unseen: &together}
		err := new(batches).read(&u, raw, make([]byte, abortedBytes), func(*sarama.ConsumerMessage) error { return nil })
		if err != nil || together != c.want {
			t.Errorf("%+v: a shared request counts %d, %v", c, together, err)
		}

		r := Reader{Next: c.from, part: Range{From: c.from, End: c.end, Unseen: &alone}}
		if _, _, err := r.Committed(fetch); err != nil || alone != c.want {
			t.Errorf("%+v: a Reader counts %d, %v", c, alone, err)
		}
	}
}
