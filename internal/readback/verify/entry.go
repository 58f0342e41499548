package verify

import (
	"context"
	"encoding/binary"

	"outbox-relay/internal/support/extsort"
	"outbox-relay/internal/table/rulehistory"
)

// kind is what an entry stands for. Each join sees the evidence about a row before the row.
type kind uint8

const (
	kindRecord kind = iota
	kindDeadLetter
	kindOtherSource // a record that another source has published
	kindInFlight    // an INSERT after the checkpoint
	kindTombstone   // a row with a null value that has no record
	kindBinlogRow
	kindTableRow
)

// entry is a row, or evidence about one.
type entry struct {
	fingerprint
	facts

	owner     uint64 // see ownerOf
	kind      kind
	status    Status
	table     int32
	topic     int32
	partition int32 // that a row's record goes to, or router.AnyPartition
	seq       int64 // numbers the rows as they were read, from 1
	millis    int64 // time of the row or record; 0 if unknown
	written   int64 // when a row was written, which a rule's timestamp need not be; 0 if unknown
	copies    int64
	rowKey    uint64 // outboxread.Row.Serial
	// commit is the number of the GTID, and server a hash of its other parts; see noteCommit.
	commit, server int64
	at             location
	id             []byte // valid while the entry is visited
	detail         string
	normalized     uint64 // of the value; see normalizer

	// The rest is set only for rows.
	keyID   string                // see Finding.KeyID
	periods rulehistory.PeriodSet // whose rules yield this form
	due     rulehistory.PeriodSet // as in rulehistory.Place
	era     rulehistory.Coverage
	columns int32  // how many the row has
	forms   []byte // its other forms; valid while the entry is visited
	// inserted is the seq of the row's INSERT, and committed its time in milliseconds; 0 unless that was read.
	inserted, committed int64
	recordOrigin        uint64 // the origin of a delivered row's first record

	match match // of a leftover; it is set just before the row is settled, and is not encoded
}

type location struct {
	topic, partition int32
	offset           int64
}

func (e *entry) isRow() bool { return e.kind >= kindBinlogRow }

// isUnlogged returns Finding.Unlogged.
func (e *entry) isUnlogged() bool { return e.kind == kindTableRow && !e.joined.has(logged|rekeyed) }

// foundAt notes the record that explains a row's status.
func (e *entry) foundAt(record *entry) { e.at, e.joined = record.at, e.joined|located }

func (e *entry) encode(b []byte) []byte {
	for _, hash := range [...]uint64{e.content, e.identity, e.key, e.value, e.origin, e.owner} {
		b = binary.LittleEndian.AppendUint64(b, hash)
	}
	b = binary.LittleEndian.AppendUint64(b, e.pack())
	for _, n := range [...]int64{
		int64(e.kind), int64(e.status), int64(e.table), int64(e.topic), int64(e.partition),
		e.seq, e.millis, e.written, e.copies, e.schema, e.serial, int64(e.rowKey), e.commit, e.server,
		int64(e.at.topic), int64(e.at.partition), e.at.offset, int64(len(e.id)),
	} {
		b = binary.AppendVarint(b, n)
	}
	if e.isRow() {
		for _, n := range [...]int64{
			int64(e.periods), int64(e.due), int64(e.era), int64(e.columns), e.inserted, e.committed, int64(e.recordOrigin),
			int64(len(e.forms)), int64(len(e.keyID)),
		} {
			b = binary.AppendVarint(b, n)
		}
		b = append(append(b, e.forms...), e.keyID...)
	}
	b = binary.AppendVarint(b, int64(e.normalized))
	return append(append(b, e.id...), e.detail...)
}

func (e *entry) decode(b []byte) {
	for _, hash := range [...]*uint64{&e.content, &e.identity, &e.key, &e.value, &e.origin, &e.owner} {
		*hash, b = binary.LittleEndian.Uint64(b), b[8:]
	}
	e.unpack(binary.LittleEndian.Uint64(b))
	b = b[8:]
	next := func() int64 {
		n, size := binary.Varint(b)
		b = b[size:]
		return n
	}
	e.kind, e.status = kind(next()), Status(next())
	e.table, e.topic, e.partition = int32(next()), int32(next()), int32(next())
	e.seq, e.millis, e.written, e.copies, e.schema, e.serial = next(), next(), next(), next(), next(), next()
	e.rowKey, e.commit, e.server = uint64(next()), next(), next()
	e.at = location{int32(next()), int32(next()), next()}
	size := next()
	e.forms, e.keyID, e.match = nil, "", match{}
	if e.isRow() {
		e.periods, e.due = rulehistory.PeriodSet(next()), rulehistory.PeriodSet(next())
		e.era, e.columns = rulehistory.Coverage(next()), int32(next())
		e.inserted, e.committed, e.recordOrigin = next(), next(), uint64(next())
		packed, keySize := next(), next()
		e.forms, b = b[:packed], b[packed:]
		e.keyID, b = string(b[:keySize]), b[keySize:]
	}
	e.normalized = uint64(next())
	e.id, e.detail = b[:size], string(b[size:])
}

// sortMemory is the buffer of each sorter.
const sortMemory = 8 << 20

// sorter sorts entries into groups.
type sorter struct {
	*extsort.Sorter

	buf []byte
}

func newSorter(dir string) *sorter { return &sorter{Sorter: extsort.New(dir, sortMemory)} }

func (s *sorter) add(ctx context.Context, group, rank uint64, e *entry) error {
	s.buf = e.encode(s.buf[:0])
	return s.Add(ctx, extsort.Key{Group: group, Rank: rank}, s.buf)
}

// each visits the entries and, unless it is nil, calls endGroup after each group.
func (s *sorter) each(ctx context.Context, visit func(*entry) error, endGroup func() error) error {
	var e entry
	var group uint64
	open := false
	err := s.Each(ctx, func(key extsort.Key, data []byte) error {
		if open && key.Group != group {
			if err := endGroup(); err != nil {
				return err
			}
		}
		group, open = key.Group, endGroup != nil
		e.decode(data)
		return visit(&e)
	})
	if err != nil || !open {
		return err
	}
	return endGroup()
}
