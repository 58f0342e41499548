package watch

import (
	"cmp"
	"context"
	"encoding/binary"

	"outbox-relay/internal/support/extsort"
)

const (
	sortMemory = 6 << 20 // of each sorter; at most four are in use
	maxRecords = 1000    // that are kept of one id
	maxIDBytes = 256     // that are shown of one id
)

// The kinds of entries of one id, in their order.
const (
	rankRow = iota
	rankHeld
	rankRecord
)

// rowFlags say how a row was seen.
type rowFlags uint8

const (
	logged   rowFlags = 1 << iota // in the binlog
	outside                       // not in the period, so it only shows how far the relay has come
	scanned                       // in this round's scan of the table
	reused                        // its id was inserted more than once
	unproven                      // its time does not show its age, which counts from when it was first read
	nameless                      // it has no id
)

// row is what is known of an outbox row. Times are Unix microseconds.
type row struct {
	id      string
	flags   rowFlags
	at      int64  // its commit or else its time column; 0 if unknown
	due     int64  // from when it is late
	seq     uint64 // its place in commit order, from 1; 0 unless it is logged
	serial  uint64 // its AUTO_INCREMENT value, or 0
	content uint64 // see Matching.Content; 0 if unknown
	route   uint64 // see routes

	counted uint64 // the records that earlier rounds have counted
	told    Kind   // what an earlier round has reported of its absence
}

func (r *row) is(f rowFlags) bool { return r.flags&f != 0 }

// merge adds another sighting of the row. The binlog knows better than the table, and an earlier round than a later.
func (r *row) merge(other row) {
	first, second := *r, other
	if second.is(logged) && !first.is(logged) || second.is(logged) == first.is(logged) && second.due < first.due {
		first, second = second, first
	}
	if second.is(logged) && second.at != first.at {
		first.flags |= reused
	}
	first.flags |= second.flags & (scanned | reused)
	first.counted = max(first.counted, second.counted)
	first.told = max(first.told, second.told)
	*r = first
}

// record is what is known of a Kafka record.
type record struct {
	partition uint64 // see topics.partitions
	offset    int64
	at, seen  int64  // its timestamp, and when it was read
	key       uint64 // a hash; 0 without a key
	content   uint64
}

// event is all that has one id.
type event struct {
	hash    uint64
	row     row
	hasRow  bool
	held    bool // the table shows it as not yet sent
	records []record
}

// ledger holds rows and records on disk, sorted by the hash of their id.
type ledger struct {
	sorter *extsort.Sorter
	buffer []byte
}

func newLedger(dir string) *ledger { return &ledger{sorter: extsort.New(dir, sortMemory)} }

func (l *ledger) close() { l.sorter.Close() }

func (l *ledger) addRow(ctx context.Context, hash uint64, r *row) error {
	l.buffer = pack(l.buffer[:0],
		uint64(r.flags), uint64(r.at), uint64(r.due), r.seq, r.serial, r.content, r.route, r.counted, uint64(r.told))
	l.buffer = append(l.buffer, r.id...)
	return l.sorter.Add(ctx, extsort.Key{Group: hash, Rank: rankRow}, l.buffer)
}

func unpackRow(u unpacker) row {
	r := row{
		flags: rowFlags(u.next()), at: int64(u.next()), due: int64(u.next()), seq: u.next(), serial: u.next(),
		content: u.next(), route: u.next(), counted: u.next(), told: Kind(u.next()),
	}
	r.id = string(u)
	return r
}

// addHeld notes that the table showed a row as not yet sent, in the scan that began at a time.
func (l *ledger) addHeld(ctx context.Context, hash uint64, scan int64) error {
	l.buffer = pack(l.buffer[:0], uint64(scan))
	return l.sorter.Add(ctx, extsort.Key{Group: hash, Rank: rankHeld}, l.buffer)
}

func (l *ledger) addRecord(ctx context.Context, hash uint64, r record) error {
	l.buffer = pack(l.buffer[:0], r.partition, uint64(r.offset), uint64(r.at), uint64(r.seen), r.key, r.content)
	return l.sorter.Add(ctx, extsort.Key{Group: hash, Rank: rankRecord}, l.buffer)
}

func unpackRecord(u unpacker) record {
	return record{
		partition: u.next(), offset: int64(u.next()), at: int64(u.next()), seen: int64(u.next()),
		key: u.next(), content: u.next(),
	}
}

// keep adds an event for the next round.
func (l *ledger) keep(ctx context.Context, e *event) (err error) {
	if e.hasRow {
		e.row.flags &^= scanned
		err = l.addRow(ctx, e.hash, &e.row)
	}
	for _, r := range e.records {
		err = cmp.Or(err, l.addRecord(ctx, e.hash, r))
	}
	return err
}

// each visits the events, each of which is valid during the call. Only the given scan of held rows counts.
func (l *ledger) each(ctx context.Context, scan int64, visit func(*event) error) error {
	var e event
	begun := false
	err := l.sorter.Each(ctx, func(key extsort.Key, data []byte) error {
		if begun && key.Group != e.hash {
			if err := visit(&e); err != nil {
				return err
			}
			e = event{records: e.records[:0]}
		}
		begun, e.hash = true, key.Group
		switch u := unpacker(data); {
		case key.Rank == rankRow && e.hasRow:
			e.row.merge(unpackRow(u))
		case key.Rank == rankRow:
			e.row, e.hasRow = unpackRow(u), true
		case key.Rank == rankHeld:
			e.held = e.held || int64(u.next()) == scan
		case len(e.records) < maxRecords:
			e.records = append(e.records, unpackRecord(u))
		}
		return nil
	})
	if err != nil || !begun {
		return err
	}
	return visit(&e)
}

func pack(dst []byte, values ...uint64) []byte {
	for _, v := range values {
		dst = binary.AppendUvarint(dst, v)
	}
	return dst
}

// unpacker is what remains of the result of pack.
type unpacker []byte

func (u *unpacker) next() uint64 {
	v, n := binary.Uvarint(*u)
	*u = (*u)[n:]
	return v
}
