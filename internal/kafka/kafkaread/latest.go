package kafkaread

import "github.com/IBM/sarama"

// Latest is the last committed record of one key among the batches scanned so far.
type Latest struct {
	// Offset is the record's offset, or -1 if there is none.
	Offset int64
	// Value is nil for a tombstone.
	Value []byte
	// Records counts all scanned records, and Aborted those of the key that were aborted.
	Records, Aborted int

	key  string
	open map[int64]candidate // by producer ID
}

// candidate is the key's last record in an open transaction.
type candidate struct {
	value   []byte
	offset  int64
	records int
}

// NewLatest starts a search for key.
func NewLatest(key string) *Latest {
	return &Latest{Offset: -1, key: key, open: make(map[int64]candidate)}
}

// Undecided returns the number of transactions whose marker has not been scanned.
func (l *Latest) Undecided() int { return len(l.open) }

// Scan fetches once and updates l. It applies the transaction markers itself, so unlike Committed it is not held up
// by another producer's open transaction. Compaction keeps a marker as long as a record of its transaction remains.
func (r *Reader) Scan(fetch Fetch, l *Latest) error {
	_, err := r.read(fetch, sarama.ReadUncommitted, func(_ *sarama.FetchResponseBlock, b *sarama.RecordBatch) {
		l.add(b)
	})
	return err
}

func (l *Latest) add(b *sarama.RecordBatch) {
	c := l.open[b.ProducerID]
	if b.Control {
		delete(l.open, b.ProducerID)
		if !commits(b) {
			l.Aborted += c.records
		} else if c.records > 0 {
			l.Value, l.Offset = c.value, c.offset
		}
		return
	}
	l.Records += len(b.Records)
	for _, record := range b.Records {
		switch offset := b.FirstOffset + record.OffsetDelta; {
		case string(record.Key) != l.key:
		case b.IsTransactional:
			c = candidate{record.Value, offset, c.records + 1}
		default:
			l.Value, l.Offset = record.Value, offset
		}
	}
	if b.IsTransactional {
		l.open[b.ProducerID] = c
	}
}
