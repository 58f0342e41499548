// Package kafkaread reads the committed records of Kafka partitions. A Reader builds Fetch requests and interprets
// the responses; its caller owns the connection and the retries. A Cluster provides both for commands.
//
// Unlike sarama's consumer it tracks its offset across transaction markers, aborted records and compacted batches, so
// the caller can tell when it has reached an end offset. Nothing else marks the end: a broker may send any number of
// empty responses first.
package kafkaread

import (
	"cmp"
	"fmt"
	"reflect"
	"time"

	"github.com/IBM/sarama"
)

const (
	fetchBytes = 1 << 20
	fetchWait  = 500 * time.Millisecond
	// fetchVersion is the first version that returns zstd batches (KIP-110).
	fetchVersion = 10
)

// Fetch sends one request to the partition's leader.
type Fetch func(*sarama.FetchRequest) (*sarama.FetchResponse, error)

// Reader is a position in a partition. It is used by one goroutine.
type Reader struct {
	Topic     string
	Partition int32
	// LeaderEpoch makes a former leader refuse the request; -1 if unknown.
	LeaderEpoch int32
	// Next is the first offset that has not been read.
	Next int64

	part  Range // whose Unseen is counted
	limit int32 // of a fetch, if it is not fetchBytes
	size  int32 // above the limit after a batch did not fit
}

func newFetch(maxBytes int32, isolation sarama.IsolationLevel) *sarama.FetchRequest {
	return &sarama.FetchRequest{
		Version: fetchVersion, MaxWaitTime: int32(fetchWait.Milliseconds()), MinBytes: 1, MaxBytes: maxBytes,
		Isolation: isolation, SessionEpoch: -1,
	}
}

// read fetches once, passes each complete new batch to visit and advances Next. A batch may begin below Next.
func (r *Reader) read(
	fetch Fetch, isolation sarama.IsolationLevel, visit func(*sarama.FetchResponseBlock, *sarama.RecordBatch),
) (*sarama.FetchResponseBlock, error) {
	r.size = max(r.size, cmp.Or(r.limit, fetchBytes))
	req := newFetch(r.size, isolation)
	req.AddBlock(r.Topic, r.Partition, r.Next, r.size, r.LeaderEpoch)
	resp, err := fetch(req)
	if err != nil {
		return nil, err
	}
	block := resp.GetBlock(r.Topic, r.Partition)
	switch {
	case resp.ErrorCode != 0:
		return nil, sarama.KError(resp.ErrorCode)
	case block == nil: // a throttled response names no partition
		return &sarama.FetchResponseBlock{LastStableOffset: -1}, nil
	case block.Err != sarama.ErrNoError:
		return nil, block.Err
	}
	before, partial := r.Next, block.Partial
	for _, set := range block.RecordsSet {
		switch b := set.RecordBatch; {
		case b == nil:
			return nil, fmt.Errorf("offset %d uses a message format older than Kafka 0.11", r.Next)
		case b.PartialTrailingRecord:
			partial = true
		case b.LastOffset() >= r.Next:
			visit(block, b)
			r.Next = b.LastOffset() + 1
		}
	}
	if len(block.RecordsSet) == 0 {
		r.Next = max(r.Next, afterEmptyBatches(block))
	}
	if r.Next > before {
		r.size = 0
	} else if partial {
		r.size = min(2*r.size, sarama.MaxResponseSize/2)
	}
	return block, nil
}

// afterEmptyBatches returns the offset that follows the batches of a response, or 0 if it had none. Compaction leaves
// batches without records, and a response never spans segments, so it may contain nothing else. sarama drops such
// batches and keeps their end only in an unexported field. A test fails if that field changes.
func afterEmptyBatches(block *sarama.FetchResponseBlock) int64 {
	if next := reflect.Indirect(reflect.ValueOf(block).Elem().FieldByName("recordsNextOffset")); next.CanInt() {
		return next.Int()
	}
	return 0
}

// commits reports whether a control batch is a commit marker.
func commits(b *sarama.RecordBatch) bool { return len(b.Records) > 0 && isCommitKey(b.Records[0].Key) }
