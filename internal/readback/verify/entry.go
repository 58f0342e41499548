package verify

import (
	"context"
	"encoding/binary"

	"outbox-relay/internal/support/extsort"
	"outbox-relay/internal/table/rulehistory"
)

// entryKind is what an entry stands for. Each join sees the evidence about a row before the row.
type entryKind uint8

const (
	kindRecord entryKind = iota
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

	owner         uint64 // see ownerOf
	kind          entryKind
	status        Status
	table         int32
	topic         int32
	partition     int32 // that a row's record goes to, or router.AnyPartition
	seq           int64 // numbers the rows as they were read, from 1
	millis        int64 // time of the row or record; 0 if unknown
	writtenMillis int64 // when a row was written, which a rule's timestamp need not be; 0 if unknown
	copies        int64
	rowSerial     uint64 // outboxread.Row.Serial
	// gtidNumber is the number of the GTID, and server a hash of its other parts; see setGTID.
	gtidNumber, gtidServer int64
	at                     recordLocation
	id                     []byte // valid while the entry is visited
	detail                 string
	normalizedValue        uint64 // of the value; see normalizer

	// The rest is set only for rows.
	keyID              string                // see Finding.KeyID
	periods            rulehistory.PeriodSet // whose rules yield this form
	expectedPeriods    rulehistory.PeriodSet // as in rulehistory.Place
	historyCoverage    rulehistory.Coverage
	columnCount        int32  // how many the row has
	packedAlternatives []byte // its other forms; valid while the entry is visited
	// insertSeq is the seq of the row's INSERT, and committed its time in milliseconds; 0 unless that was read.
	insertSeq, commitMillis int64
	recordOrigin            uint64 // the origin of a delivered row's first record

	match recordMatch // of a leftover; it is set just before the row is settled, and is not encoded
}

type recordLocation struct {
	topic, partition int32
	offset           int64
}

func (e *entry) isRow() bool { return e.kind >= kindBinlogRow }

// isWithoutInsert returns Finding.Unlogged.
func (e *entry) isWithoutInsert() bool {
	return e.kind == kindTableRow && !e.joined.has(isPairedWithInsert|topicOrKeyChanged)
}

// setRecordLocation notes the record that explains a row's status.
func (e *entry) setRecordLocation(record *entry) {
	e.at, e.joined = record.at, e.joined|hasRecordLocation
}

func (e *entry) encode(b []byte) []byte {
	for _, hash := range [...]uint64{e.content, e.identity, e.key, e.value, e.origin, e.owner} {
		b = binary.LittleEndian.AppendUint64(b, hash)
	}
	b = binary.LittleEndian.AppendUint64(b, e.pack())
	for _, n := range [...]int64{
		int64(e.kind), int64(e.status), int64(e.table), int64(e.topic), int64(e.partition),
		e.seq, e.millis, e.writtenMillis, e.copies, e.schemaID, e.numericID, int64(e.rowSerial), e.gtidNumber, e.gtidServer,
		int64(e.at.topic), int64(e.at.partition), e.at.offset, int64(len(e.id)),
	} {
		b = binary.AppendVarint(b, n)
	}
	if e.isRow() {
		for _, n := range [...]int64{
			int64(e.periods), int64(e.expectedPeriods), int64(e.historyCoverage), int64(e.columnCount), e.insertSeq, e.commitMillis, int64(e.recordOrigin),
			int64(len(e.packedAlternatives)), int64(len(e.keyID)),
		} {
			b = binary.AppendVarint(b, n)
		}
		b = append(append(b, e.packedAlternatives...), e.keyID...)
	}
	b = binary.AppendVarint(b, int64(e.normalizedValue))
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
	e.kind, e.status = entryKind(next()), Status(next())
	e.table, e.topic, e.partition = int32(next()), int32(next()), int32(next())
	e.seq, e.millis, e.writtenMillis, e.copies, e.schemaID, e.numericID = next(), next(), next(), next(), next(), next()
	e.rowSerial, e.gtidNumber, e.gtidServer = uint64(next()), next(), next()
	e.at = recordLocation{int32(next()), int32(next()), next()}
	size := next()
	e.packedAlternatives, e.keyID, e.match = nil, "", recordMatch{}
	if e.isRow() {
		e.periods, e.expectedPeriods = rulehistory.PeriodSet(next()), rulehistory.PeriodSet(next())
		e.historyCoverage, e.columnCount = rulehistory.Coverage(next()), int32(next())
		e.insertSeq, e.commitMillis, e.recordOrigin = next(), next(), uint64(next())
		packed, keySize := next(), next()
		e.packedAlternatives, b = b[:packed], b[packed:]
		e.keyID, b = string(b[:keySize]), b[keySize:]
	}
	e.normalizedValue = uint64(next())
	e.id, e.detail = b[:size], string(b[size:])
}

// sortMemory is the buffer of each sorter.
const sortMemory = 8 << 20

// entrySorter sorts entries into groups.
type entrySorter struct {
	*extsort.Sorter

	buf []byte
}

func newSorter(dir string) *entrySorter { return &entrySorter{Sorter: extsort.New(dir, sortMemory)} }

func (s *entrySorter) add(ctx context.Context, group, rank uint64, e *entry) error {
	s.buf = e.encode(s.buf[:0])
	return s.Add(ctx, extsort.Key{Group: group, Rank: rank}, s.buf)
}

// each visits the entries and, unless it is nil, calls endGroup after each group.
func (s *entrySorter) each(ctx context.Context, visit func(*entry) error, endGroup func() error) error {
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
