package watch

import (
	"context"

	"outbox-relay/internal/support/extsort"
)

// ordered is a delivered row and its first record.
type ordered struct {
	id     string
	at     int64
	record record
}

// orderCheck compares the commit order of each key's rows with their order in its partition.
type orderCheck struct {
	sorter   *extsort.Sorter
	buffer   []byte
	compared int64 // the fresh rows that each has found to share their key with another
}

func newOrderCheck(dir string) *orderCheck { return &orderCheck{sorter: extsort.New(dir, sortMemory)} }

func (o *orderCheck) close() { o.sorter.Close() }

// add adds a row. Unless it is fresh, it only serves to compare others with.
func (o *orderCheck) add(ctx context.Context, r *row, first record, fresh bool) error {
	o.buffer = pack(o.buffer[:0], uint64(count(fresh)), uint64(r.at), first.partition, uint64(first.offset))
	o.buffer = append(o.buffer, r.id...)
	newestFirst := extsort.Key{Group: combine(first.key, first.partition), Rank: ^r.seq}
	return o.sorter.Add(ctx, newestFirst, o.buffer)
}

// each visits every fresh row that arrived after one that was committed later, with the first such row to arrive.
func (o *orderCheck) each(ctx context.Context, visit func(late, early ordered) error) error {
	var group uint64
	var early ordered
	uncompared := false // the first row of the group is fresh, and no other has followed yet
	return o.sorter.Each(ctx, func(key extsort.Key, data []byte) error {
		u := unpacker(data)
		fresh := u.next() == 1
		this := ordered{at: int64(u.next()), record: record{partition: u.next(), offset: int64(u.next())}}
		this.id = string(u)
		if key.Group == group {
			o.compared += int64(count(fresh) + count(uncompared))
		}
		uncompared = key.Group != group && fresh
		if key.Group != group || this.record.offset <= early.record.offset {
			group, early = key.Group, this
			return nil
		}
		if !fresh {
			return nil
		}
		return visit(this, early)
	})
}
