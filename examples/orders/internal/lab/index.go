package lab

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"outbox-relay/examples/orders/internal/shop"
	"outbox-relay/kit/outbox"
)

// recordIndex finds a run's Kafka records by their key. Kafka cannot do that, and an order's records may be anywhere
// in a partition, so the index reads each record once and keeps what the page shows of it. The zero value is empty.
type recordIndex struct {
	mu        sync.Mutex // guards all fields
	next      offsets    // where to continue reading
	byKey     map[string][]indexedRecord
	unrelayed []string // the keys of the records that no relay has published
}

type indexedRecord struct {
	partition
	offset             int64
	key, id            string
	eventType, refusal string
	source             shop.Role
	relayed            bool  // false if a service wrote the record to Kafka itself
	written            int64 // Unix microseconds
}

// readTopics returns the offsets, once the run's index has all records before the ends.
func (r *Run) readTopics(ctx context.Context) (ends, committed offsets, err error) {
	if !r.brokerRunning() { // a broker that is starting accepts connections long before it responds
		return nil, nil, errors.New("the broker is not running")
	}
	if ends, committed, err = r.offsets(); err != nil {
		return nil, nil, err
	}
	conn, err := r.dial()
	if err != nil {
		return nil, nil, err
	}
	defer conn.Close()

	x := &r.index
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.next == nil {
		x.next, x.byKey = maps.Clone(r.firstOffsets), map[string][]indexedRecord{}
	}
	for p, end := range ends {
		for x.next[p] < end {
			found, err := fetch(conn, p, x.next[p])
			if err := cmp.Or(err, ctx.Err()); err != nil {
				return nil, nil, err
			}
			if len(found) == 0 {
				break
			}
			for _, record := range found {
				x.addLocked(record)
			}
		}
	}
	return ends, committed, nil
}

func (x *recordIndex) addLocked(stored storedRecord) {
	record := indexedRecord{
		partition: stored.partition, offset: stored.offset, key: string(stored.Key), id: stored.header(outbox.HeaderID),
		source: shop.Role(stored.header(outbox.HeaderSource)), relayed: stored.header("outbox-relay-position") != "",
		written: stored.time.UnixMicro(),
	}
	record.eventType, record.refusal = describeEvent(stored.header(outbox.HeaderType), stored.Value)
	x.byKey[record.key] = append(x.byKey[record.key], record)
	if !record.relayed {
		x.unrelayed = append(x.unrelayed, record.key)
	}
	x.next[stored.partition] = stored.offset + 1
}

// find returns the records before ends that have one of the keys, or the key of a record that no relay has published.
// They are sorted by partition and offset.
func (x *recordIndex) find(keys []string, ends offsets) (found []indexedRecord) {
	x.mu.Lock()
	defer x.mu.Unlock()
	keys = slices.Concat(keys, x.unrelayed)
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		for _, record := range x.byKey[key] {
			if record.offset < ends[record.partition] {
				found = append(found, record)
			}
		}
	}
	slices.SortFunc(found, func(a, b indexedRecord) int {
		return cmp.Or(cmp.Compare(a.number, b.number), cmp.Compare(a.offset, b.offset))
	})
	return found
}
