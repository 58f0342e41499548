package verify

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/support/extsort"
	"outbox-relay/internal/table/rulehistory"
)

// A comparison can involve millions of rows and records, which do not fit in memory. So each is reduced to an entry: a
// few hashes, flags and numbers, without the payload. An entrySorter sorts entries on disk by one of their hashes,
// which brings a row next to the records that match it. Reading the sorted groups is called a join (see join.go). This
// file defines the entry, its encoding in the temporary files, and the sorter.

// entryKind says what an entry stands for. The kind is part of the sort order, and the rows have the highest values. So
// a join sees everything that could explain a row before it sees the row.
type entryKind uint8

const (
	kindRecord        entryKind = iota // a record in Kafka
	kindDeadLetter                     // a record in a dead-letter topic
	kindForeignRecord                  // a record of another source, or of a row that is not being compared
	kindInFlight                       // an INSERT after the checkpoint, which the relay may not have published yet
	kindTombstone                      // an extra entry for a row that has a null value and no record; see joinByKey
	kindBinlogRow                      // a row that was read from the binlog
	kindTableRow                       // a row that was read from its table
)

// entry is a row, or something that can explain a row's status: a record, a dead letter or an INSERT in flight. A row
// has the fingerprint of its primary expected record, until chooseExpectedRecords picks another record. A new field
// must also be added to encode and decode.
type entry struct {
	fingerprint // the hashes by which entries are matched
	facts       // flags; see facts.go

	owner         uint64 // hash of a table and primary key, which ties a record to one row; 0 if not used; see ownerOf
	kind          entryKind
	status        Status // of a row, once a join has classified it
	table         int32  // index in tableSet.list
	topic         int32  // index in topicSet.list
	partition     int32  // the partition for a row's record, or router.AnyPartition
	seq           int64  // numbers the rows in the order in which they were read, from 1
	kafkaMillis   int64  // the Kafka timestamp of the record or expected record; 0 if unknown
	writtenMillis int64  // when a row was written, whatever timestamp its rule sets; 0 if unknown
	copies        int64  // how many equal records Kafka has
	rowSerial     uint64 // a row's AUTO_INCREMENT value, if the comparison needs it
	// gtidNumber is the transaction number of the entry's GTID, and gtidServer is a hash of the GTID's other parts. They
	// are set only in the audit of a compacted topic.
	gtidNumber, gtidServer int64
	at                     recordLocation // where a record is; for a row, see setRecordLocation
	id                     []byte         // a row's id as text; valid only while the entry is visited
	detail                 string         // usually the explanation of the status; for a poison row, why it is poison
	normalizedValue        uint64         // hash of the value as normalized JSON, or 0; see jsonNormalizer

	// The remaining fields are set only for rows.

	keyID              string                // identifies a row of a table that has no id column
	periods            rulehistory.PeriodSet // the periods whose rules yield this expected record; 0 if it cannot be built
	expectedPeriods    rulehistory.PeriodSet // the rule periods in which the relay may have read the row
	historyCoverage    rulehistory.Coverage  // whether the row is from before the relay's start or rule history
	columnCount        int32                 // the number of columns that the row has
	packedAlternatives []byte                // the row's other expected records; valid only while the entry is visited
	// insertSeq is the seq of the row's INSERT, and commitMillis is its commit time. Both are 0 unless the INSERT was read
	// from the binlog.
	insertSeq, commitMillis int64
	recordOrigin            uint64 // hash of the position header of a delivered row's first record

	// match says how closely the record of a leftover row matches the row. It is set just before the row gets its final
	// status, and is not encoded.
	match recordMatch
}

// recordLocation says where a record is in Kafka. topic is an index in topicSet.list.
type recordLocation struct {
	topic, partition int32
	offset           int64
	millis           int64 // the record's timestamp
	hasAppendTime    bool  // the broker has set that timestamp
}

func locateRecord(topic int32, m *sarama.ConsumerMessage) recordLocation {
	return recordLocation{topic, m.Partition, m.Offset, m.Timestamp.UnixMilli(), kafkaread.HasAppendTime(m)}
}

// inTopic returns the location as a report shows it. name is that of l.topic.
func (l recordLocation) inTopic(name string) *Location {
	shown := &Location{Topic: name, Partition: l.partition, Offset: l.offset}
	if l.millis > 0 {
		shown.Timestamp, shown.TimestampType = time.UnixMilli(l.millis).UTC(), CreateTime
	}
	if l.hasAppendTime {
		shown.TimestampType = LogAppendTime
	}
	return shown
}

func (e *entry) isRow() bool { return e.kind >= kindBinlogRow }

// isWithoutInsert reports whether e is a row of a table whose INSERT was not read. Either of two flags shows that it
// was read: the row was merged with its INSERT, or the two differ in topic or key and are compared separately.
func (e *entry) isWithoutInsert() bool {
	return e.kind == kindTableRow && !e.joined.has(isPairedWithInsert|topicOrKeyChanged)
}

// setRecordLocation stores the location of the record or dead letter that explains a row's status.
func (e *entry) setRecordLocation(record *entry) {
	e.at, e.joined = record.at, e.joined|hasRecordLocation
}

// encode appends the entry to b. The encoding is only used within one process, so it has no version.
func (e *entry) encode(b []byte) []byte {
	for _, hash := range [...]uint64{e.content, e.identity, e.key, e.value, e.origin, e.owner} {
		b = binary.LittleEndian.AppendUint64(b, hash)
	}
	b = binary.LittleEndian.AppendUint64(b, e.pack())

	for _, n := range [...]int64{
		int64(e.kind), int64(e.status), int64(e.table), int64(e.topic), int64(e.partition),
		e.seq, e.kafkaMillis, e.writtenMillis, e.copies, e.schemaID, e.numericID, int64(e.rowSerial),
		e.gtidNumber, e.gtidServer, int64(e.at.topic), int64(e.at.partition), e.at.offset,
		e.at.millis, int64(factIf(uint8(1), e.at.hasAppendTime)), int64(len(e.id)),
	} {
		b = binary.AppendVarint(b, n)
	}

	if e.isRow() {
		for _, n := range [...]int64{
			int64(e.periods), int64(e.expectedPeriods), int64(e.historyCoverage), int64(e.columnCount),
			e.insertSeq, e.commitMillis, int64(e.recordOrigin),
			int64(len(e.packedAlternatives)), int64(len(e.keyID)),
		} {
			b = binary.AppendVarint(b, n)
		}
		b = append(append(b, e.packedAlternatives...), e.keyID...)
	}

	b = binary.AppendVarint(b, int64(e.normalizedValue))
	return append(append(b, e.id...), e.detail...)
}

// decode is the inverse of encode. Afterwards, e.id and e.packedAlternatives point into b.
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
	e.seq, e.kafkaMillis, e.writtenMillis, e.copies, e.schemaID = next(), next(), next(), next(), next()
	e.numericID, e.rowSerial, e.gtidNumber, e.gtidServer = next(), uint64(next()), next(), next()
	e.at = recordLocation{int32(next()), int32(next()), next(), next(), next() != 0}
	size := next() // the length of the id, which follows at the end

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

// sortMemory is how many bytes a sorter buffers before it writes to disk.
const sortMemory = 8 << 20

// entrySorter sorts entries by group, and within each group by rank.
type entrySorter struct {
	*extsort.Sorter

	buf []byte
}

func newSorter(dir string) *entrySorter { return &entrySorter{Sorter: extsort.New(dir, sortMemory)} }

// add adds a copy of e.
func (s *entrySorter) add(ctx context.Context, group, rank uint64, e *entry) error {
	s.buf = e.encode(s.buf[:0])
	return s.Add(ctx, extsort.Key{Group: group, Rank: rank}, s.buf)
}

// each visits the entries in order, and calls endGroup after each group unless endGroup is nil. The entry is reused, so
// visit must copy whatever it keeps.
func (s *entrySorter) each(ctx context.Context, visit func(*entry) error, endGroup func() error) error {
	var e entry
	var group uint64
	open := false // a group has begun, and endGroup must be called for it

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
