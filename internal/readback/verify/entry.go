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

type flags uint64

const (
	hasID         flags = 1 << iota // identity includes an id
	nullValue                       // the record has no value
	ignored                         // by the rules
	poison                          // the row yields no record
	dropped                         // by the skip policy, or marked as failed
	waiting                         // for a polling relay
	ordered                         // seq follows the inserts
	looseHeaders                    // the headers may have been different at the INSERT
	looseValue                      // so may the value
	looseRoute                      // so may the rule, the topic or the key
	located                         // at is set
	ofBinlogRow                     // a record that matches a row of the binlog
	ofTableRow                      // a record that matches a row of a table
	assumedZone                     // the row's time is a DATETIME whose zone is not configured
	foreignStatus                   // polling passes the row by
	noRepair
	rowID     // the id is more than an idempotency_key, which rows may share
	uniqueID  // it does not repeat in other tables or sources either
	logged    // a row of a table whose INSERT was read from the binlog
	undated   // the row has no time, so it may be outside the range
	otherZone // the row is in the range only if its time is in another zone
	unmarked  // nothing in the row shows that it was published
	backdated // the row's time is before the range, but it may have been written later
	rekeyed   // a row of a table whose topic or key is not that of its INSERT

	ambiguous // a record with the row's id and key, but another value, may be of another table or source
	unplaced  // the row's record has no id, and no position that only this row can have
	earlier   // a record of a transaction before the range
	restamped // marking has changed the row's timestamp, and no column shows how old its record can be
	outside   // the row's time is not in the range, so it counts only with an INSERT that is

	unpositioned // the row's rule leaves out the position header

	emptyKey       // the row's key is null or empty
	earlierRules   // the form is not that of today's rules
	unbuilt        // the row has no form for the rules of its time
	eraProved      // see rulehistory.Place
	skippedByHand  // by an operator
	oversized      // Kafka would reject its record, and its rule skips such rows
	maybeLeftOut   // some of the rules that may be of the row's time leave it out
	maybeElsewhere // some of them choose another topic
	markable       // Request.Marks would mark the row in its table, once Kafka has it
	markedEarlier  // as published, before Request.Loss began
	explained      // the row has no record, but that may have expired, or the row has the failed status
	relayed        // a record that no command has published, or a delivered row whose first record is one

	streamed // a record whose position is a transaction
	selected // a record whose position is in a snapshot
	edited   // a row that has changed since its record was published
	equalled // a row that has an equal record

	outnumbered // a row whose equal records have all been taken by other rows

	inherited  // see rulehistory.Place
	calledSent // see outboxread.Row

	// ofForm are the flags that depend on the rules.
	ofForm = hasID | nullValue | ignored | poison | looseHeaders | looseValue | looseRoute | noRepair | rowID | uniqueID |
		ambiguous | unplaced | emptyKey | earlierRules | oversized | unpositioned

	doubtful = undated | otherZone | backdated | outside
)

// entry is a row, or evidence about one.
type entry struct {
	fingerprint

	owner     uint64 // see ownerOf
	kind      kind
	status    Status
	flags     flags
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
	periods rulehistory.PeriodSet // whose rules yield this form
	due     rulehistory.PeriodSet // as in rulehistory.Place
	era     rulehistory.Era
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

func (e *entry) has(f flags) bool { return e.flags&f != 0 }
func (e *entry) isRow() bool      { return e.kind >= kindBinlogRow }

// isUnlogged returns Finding.Unlogged.
func (e *entry) isUnlogged() bool { return e.kind == kindTableRow && !e.has(logged|rekeyed) }

// foundAt notes the record that explains a row's status.
func (e *entry) foundAt(record *entry) { e.at, e.flags = record.at, e.flags|located }

func (e *entry) encode(b []byte) []byte {
	for _, hash := range [...]uint64{e.content, e.identity, e.key, e.value, e.origin, e.owner} {
		b = binary.LittleEndian.AppendUint64(b, hash)
	}
	for _, n := range [...]int64{
		int64(e.kind), int64(e.status), int64(e.flags), int64(e.table), int64(e.topic), int64(e.partition),
		e.seq, e.millis, e.written, e.copies, e.schema, e.serial, int64(e.rowKey), e.commit, e.server,
		int64(e.at.topic), int64(e.at.partition), e.at.offset, int64(len(e.id)),
	} {
		b = binary.AppendVarint(b, n)
	}
	if e.isRow() {
		for _, n := range [...]int64{
			int64(e.periods), int64(e.due), int64(e.era), int64(e.columns), e.inserted, e.committed, int64(e.recordOrigin),
			int64(len(e.forms)),
		} {
			b = binary.AppendVarint(b, n)
		}
		b = append(b, e.forms...)
	}
	b = binary.AppendVarint(b, int64(e.normalized))
	return append(append(b, e.id...), e.detail...)
}

func (e *entry) decode(b []byte) {
	for _, hash := range [...]*uint64{&e.content, &e.identity, &e.key, &e.value, &e.origin, &e.owner} {
		*hash, b = binary.LittleEndian.Uint64(b), b[8:]
	}
	next := func() int64 {
		n, size := binary.Varint(b)
		b = b[size:]
		return n
	}
	e.kind, e.status, e.flags = kind(next()), Status(next()), flags(next())
	e.table, e.topic, e.partition = int32(next()), int32(next()), int32(next())
	e.seq, e.millis, e.written, e.copies, e.schema, e.serial = next(), next(), next(), next(), next(), next()
	e.rowKey, e.commit, e.server = uint64(next()), next(), next()
	e.at = location{int32(next()), int32(next()), next()}
	size := next()
	e.forms, e.match = nil, match{}
	if e.isRow() {
		e.periods, e.due = rulehistory.PeriodSet(next()), rulehistory.PeriodSet(next())
		e.era, e.columns = rulehistory.Era(next()), int32(next())
		e.inserted, e.committed, e.recordOrigin = next(), next(), uint64(next())
		packed := next()
		e.forms, b = b[:packed], b[packed:]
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
