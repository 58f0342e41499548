package watch

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"

	"outbox-relay/internal/support/extsort"
)

const (
	sortMemory = 6 << 20 // of each sorter; at most four are in use
	maxEqual   = 50_000  // rows with one id or content that are counted
	maxRecords = 2 * maxEqual
	maxIDBytes = 256 // that are shown of one id
)

// The entries of one hash are sorted by their rank. Those about a row come first, by its identity, and then the
// records, by their time.
const rankRecords = 1 << 63

// The kinds of entries about a row.
const (
	entryRow      = iota
	entryHeld     // the table shows it as not yet sent
	entryExcluded // the table shows that it no longer meets Table.Where
)

// rowFlags say how a row was seen.
type rowFlags uint8

const (
	logged   rowFlags = 1 << iota // in the binlog
	outside                       // not in the period, so it only shows how far the relay has come
	scanned                       // in this round's scan of the table
	unproven                      // its time does not show its age, which counts from when it was first read
	nameless                      // it has no id, or no payload
)

// row is what is known of an outbox row. Times are Unix microseconds.
type row struct {
	id       string
	identity uint64 // see Table.identify
	flags    rowFlags
	at       int64  // its commit or else its time column; 0 if unknown
	due      int64  // from when it is late
	seq      uint64 // its place in commit order, from 1; 0 unless it is logged
	serial   uint64 // its AUTO_INCREMENT value, or 0
	content  uint64 // see Matching.Content; 0 if unknown
	route    uint64 // see routes

	counted uint64 // the records that earlier rounds have counted
	told    Kind   // what an earlier round has reported of its absence
	held    bool   // the table shows it as not yet sent; not stored
}

func (r *row) is(f rowFlags) bool { return r.flags&f != 0 }

// merge adds another sighting of the row. The binlog knows better than the table, and an earlier round than a later.
func (r *row) merge(other row) {
	first, second := *r, other
	if second.is(logged) && !first.is(logged) || second.is(logged) == first.is(logged) && second.due < first.due {
		first, second = second, first
	}
	first.flags |= second.flags & scanned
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
	absentAt  int64 // when its partition was last read without it, or 0
	appended  bool  // the broker has set its timestamp
}

// group is all that has one id, or one content.
type group struct {
	hash    uint64
	rows    []row
	records []record // by their time
	// crowded is set if there are too many to count. Then the rows come in several groups.
	crowded bool
}

// ledger holds rows and records on disk, sorted by the hash of their id or content.
type ledger struct {
	sorter *extsort.Sorter
	buffer []byte
}

func newLedger(dir string) *ledger { return &ledger{sorter: extsort.New(dir, sortMemory)} }

func (l *ledger) close() { l.sorter.Close() }

func (l *ledger) addRow(ctx context.Context, hash uint64, r *row) error {
	l.buffer = pack(l.buffer[:0], entryRow,
		uint64(r.flags), uint64(r.at), uint64(r.due), r.seq, r.serial, r.content, r.route, r.counted, uint64(r.told))
	l.buffer = append(l.buffer, r.id...)
	return l.sorter.Add(ctx, extsort.Key{Group: hash, Rank: rowRank(r.identity)}, l.buffer)
}

func rowRank(identity uint64) uint64 { return identity &^ rankRecords }

func unpackRow(u unpacker, identity uint64) row {
	r := row{
		flags: rowFlags(u.next()), at: int64(u.next()), due: int64(u.next()), seq: u.next(), serial: u.next(),
		identity: identity, content: u.next(), route: u.next(), counted: u.next(), told: Kind(u.next()),
	}
	r.id = string(u)
	return r
}

// addState adds entryHeld or entryExcluded for a row, from the scan that began at a time.
func (l *ledger) addState(ctx context.Context, hash, identity, entry uint64, scan int64) error {
	l.buffer = pack(l.buffer[:0], entry, uint64(scan))
	return l.sorter.Add(ctx, extsort.Key{Group: hash, Rank: rowRank(identity)}, l.buffer)
}

func (l *ledger) addRecord(ctx context.Context, hash uint64, r record) error {
	l.buffer = pack(l.buffer[:0], r.partition, uint64(r.offset), uint64(r.at), uint64(r.seen), r.key, r.content,
		uint64(r.absentAt), uint64(count(r.appended)))
	return l.sorter.Add(ctx, extsort.Key{Group: hash, Rank: rankRecords | uint64(r.at)}, l.buffer)
}

func unpackRecord(u unpacker) record {
	return record{
		partition: u.next(), offset: int64(u.next()), at: int64(u.next()), seen: int64(u.next()),
		key: u.next(), content: u.next(), absentAt: int64(u.next()), appended: u.next() != 0,
	}
}

// keep adds a row, which may be nil, and records for the next round.
func (l *ledger) keep(ctx context.Context, hash uint64, r *row, records []record) (err error) {
	if r != nil {
		r.flags &^= scanned
		err = l.addRow(ctx, hash, r)
	}
	for _, record := range records {
		err = cmp.Or(err, l.addRecord(ctx, hash, record))
	}
	return err
}

// each visits the groups, each of which is valid during the call. Only the given scan of the rows' states counts.
func (l *ledger) each(ctx context.Context, scan int64, visit func(*group) error) error {
	var g group
	var s sightings
	var last extsort.Key
	flush := func() error {
		if len(g.rows)+len(g.records) == 0 {
			return nil
		}
		return visit(&g)
	}
	err := l.sorter.Each(ctx, func(key extsort.Key, data []byte) error {
		if key != last {
			g.rows, last = s.drain(g.rows), key
		}
		if other := key.Group != g.hash; other || len(g.rows) > maxEqual {
			g.crowded = g.crowded || !other
			if err := flush(); err != nil {
				return err
			}
			g = group{hash: key.Group, rows: g.rows[:0], records: g.records[:0], crowded: !other}
		}
		switch {
		case key.Rank < rankRecords:
			s.add(unpacker(data), key.Rank, scan)
		case len(g.records) < maxRecords:
			g.records = append(g.records, unpackRecord(unpacker(data)))
		case len(g.rows) > 1:
			g.crowded = true
		}
		return nil
	})
	if err != nil {
		return err
	}
	g.rows = s.drain(g.rows)
	return flush()
}

// sightings collects the entries about the rows with one hash and one identity.
type sightings struct {
	rows           []row
	held, excluded bool
}

func (s *sightings) add(u unpacker, identity uint64, scan int64) {
	switch entry := u.next(); {
	case entry == entryRow:
		s.rows = append(s.rows, unpackRow(u, identity))
	case int64(u.next()) == scan:
		s.held = s.held || entry == entryHeld
		s.excluded = s.excluded || entry == entryExcluded
	}
}

// drain appends the rows that were seen. There are several if the key was inserted again; the table has the last.
func (s *sightings) drain(rows []row) []row {
	slices.SortFunc(s.rows, func(a, b row) int {
		return cmp.Or(count(b.is(logged))-count(a.is(logged)), cmp.Compare(a.at, b.at))
	})
	first := len(rows)
	for _, r := range s.rows {
		if last := len(rows) - 1; last < first || r.is(logged) && r.at != rows[last].at {
			rows = append(rows, r)
		} else {
			rows[last].merge(r)
		}
	}
	if last := len(rows) - 1; last >= first && s.excluded {
		rows = rows[:last]
	} else if last >= first {
		rows[last].held = s.held
	}
	*s = sightings{rows: s.rows[:0]}
	return rows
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
