package checkpoint

import (
	"fmt"
	"slices"
	"sync"

	"outbox-relay/binlog/gtid"
)

// Transaction is what the Tracker keeps of a transaction.
type Transaction struct {
	// Ranges are the GTIDs that the transaction adds to the position. There is usually one. An XA transaction has those of
	// XA PREPARE and XA COMMIT, and the caller may merge a run of transactions without records.
	Ranges []gtid.Range
	// CommitMicros is the commit time in microseconds since 1970.
	CommitMicros int64
	// BinlogFile and BinlogPosition are where it ends in the source's binlog.
	BinlogFile     string
	BinlogPosition uint64
	// Last is the GTID that committed at CommitMicros, or zero if unknown.
	Last gtid.GTID
}

// Tracker computes the position up to which every record has been reported to it as acknowledged. Acknowledgements
// arrive out of order, because partitions are independent. The Tracker therefore keeps the transactions in the order in
// which they were read, and adds a transaction to its position only when that transaction and all earlier ones are
// done.
//
// That position is not always safe to store. The relay reports the held records of a stalled topic as acknowledged
// although Kafka does not have them, so that the other topics can continue. During a stall, a checkpoint with the
// Tracker's position would therefore lose rows. The relay stores the position from hold.Ledger.Progress instead, which
// stays before the held records. Only exactly-once delivery, which holds no records, stores the position from Mark.
//
// Begin opens a transaction, Published announces each record before it is enqueued, and Close ends the transaction.
// Acked takes the acknowledgements. A transaction is done once it is closed and has no outstanding record. For example,
// if transactions 1 and 3 are done while a record of 2 is outstanding, the position contains only 1. The
// acknowledgement of that record then adds 2 and 3 together.
//
// All methods are safe for concurrent use, apart from the setters Observe, Gather and Snapshot, and block only for a
// short lock. Acknowledgements arrive on the producer's goroutines. Begin, Published, Close and Skip belong to the one
// goroutine that reads the source, which closes each transaction before it opens the next. A call that breaks this
// contract, such as a surplus acknowledgement or an unknown sequence number, panics, because continuing could put an
// unpublished transaction into the checkpoint.
type Tracker struct {
	// mu guards all other fields. Observe, Gather and Snapshot do not take mu, so they must be called before any other
	// method.
	mu sync.Mutex

	// ring is a circular queue of the transactions in flight. It has count entries, of which the oldest is ring[head] and
	// has the sequence number firstSeq. len(ring) is a power of two.
	ring     []entry
	head     int
	count    int
	firstSeq uint64

	// doneSet is the position: the start position, and every transaction that has left the ring.
	doneSet gtid.Set
	// lastDone describes the last transaction that has left the ring, if hasDone is set.
	lastDone coordinates
	hasDone  bool
	// snapshot is the acknowledged progress of the snapshot, or nil.
	snapshot *Snapshot
	// generation counts the changes of the position that are worth a save.
	generation uint64
	// sharedSet is the clone of doneSet that callers get, and is never modified. It is nil if doneSet has changed since.
	sharedSet *gtid.Set

	// records is the sum of outstanding over the ring.
	records int

	// gather is set by Gather.
	gather bool
	// markedSeq is the sequence number of the newest entry at the time of the last Mark.
	markedSeq uint64

	// observe, if not nil, is called for each done transaction with records.
	observe func(commitMicros int64)
}

// entry is a transaction in flight, or several that were merged. Between calls, the oldest entry is never done, because
// it would have left the ring.
type entry struct {
	// firstRange and moreRanges are the entry's GTIDs. The first is inline, so a typical transaction allocates nothing.
	firstRange gtid.Range
	moreRanges []gtid.Range
	// outstanding counts the records that were announced and are not acknowledged yet.
	outstanding int
	// hasRecords is set once a record is announced. An entry that closes without a record is called empty.
	hasRecords bool
	// closed is set once all records are announced. Only the newest entry can be open.
	closed bool
	// ownSave marks a transaction that only wrote the relay's checkpoint.
	ownSave bool
	// lost is set in an entry from Forget. Such an entry removes these GTIDs from the position, and is never merged.
	lost *gtid.Set
	// fromSelect marks an entry from BeginRows. Its rows have no GTID, so its ranges are unused, and coords has only the
	// time. snapshot is the progress that applies once those rows are done, and is nil before Read.
	fromSelect bool
	snapshot   *Snapshot
	coords     coordinates
	// commitTimes are the commit times of the merged transactions that have records. It is empty without a merge.
	commitTimes []int64
}

// oldestCommit returns the commit time of the entry's first transaction.
func (e *entry) oldestCommit() int64 {
	if len(e.commitTimes) > 0 {
		return e.commitTimes[0]
	}
	return e.coords.commitMicros
}

// coordinates are a transaction's commit time, GTID and end in the binlog.
type coordinates struct {
	commitMicros int64
	file         string
	position     uint64
	id           gtid.GTID
}

func (e *entry) done() bool  { return e.closed && e.outstanding == 0 }
func (e *entry) empty() bool { return e.closed && !e.hasRecords && e.lost == nil && !e.fromSelect }

const minRing = 64

// Advance describes how far a call has moved the position.
type Advance struct {
	// Transactions counts the entries that left the ring. Merged transactions count as one.
	Transactions int
}

// Position is the Tracker's state at one moment.
type Position struct {
	// Set holds everything before the first transaction in flight. During a stall it is not safe to store; see Tracker. It
	// is shared between Positions and must not be modified.
	Set *gtid.Set
	// Generation increases with each change that is worth a save. It is 0 for the start position.
	Generation uint64
	// Snapshot is the progress of the snapshot, or nil.
	Snapshot *Snapshot
	// Done is set once a transaction has left the ring. The next four fields describe the last one.
	Done             bool
	LastCommitMicros int64
	BinlogFile       string
	BinlogPosition   uint64
	Last             gtid.GTID
	// InFlight is the number of transactions in the ring. Consecutive transactions without records usually count as one.
	InFlight int
	// OldestCommitMicros is the commit time of the first transaction in flight, if InFlight > 0.
	OldestCommitMicros int64
	// Records is the number of records announced and not acknowledged.
	Records int
}

// NewTracker returns a Tracker that begins after start, which it copies.
func NewTracker(start *gtid.Set) *Tracker {
	return &Tracker{doneSet: *start.Clone(), firstSeq: 1, ring: make([]entry, minRing)}
}

// Observe sets f to be called, in order, with the commit time of each done transaction that has records. f runs under
// the Tracker's lock, so it must be quick and must not call the Tracker. Call Observe before using the Tracker.
func (t *Tracker) Observe(f func(commitMicros int64)) { t.observe = f }

// Gather makes all transactions between two calls of Mark share one entry, which keeps the ring short. It is for
// exactly-once delivery, where AckedThrough acknowledges those transactions together anyway. Sequence numbers are then
// reused. Call Gather before using the Tracker.
func (t *Tracker) Gather() { t.gather = true }

// Begin opens a transaction and returns its sequence number, counting from 1. It copies tx.Ranges, which must not be
// empty. The number of a transaction that closes without records may be reused.
func (t *Tracker) Begin(tx Transaction) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.beginLocked(tx, false)
}

func (t *Tracker) beginLocked(tx Transaction, own bool) uint64 {
	if len(tx.Ranges) == 0 {
		panic("checkpoint: a transaction without GTID")
	}

	e := t.pushLocked()
	*e = entry{firstRange: tx.Ranges[0], ownSave: own,
		coords: coordinates{tx.CommitMicros, tx.BinlogFile, tx.BinlogPosition, tx.Last}}
	if len(tx.Ranges) > 1 {
		e.moreRanges = slices.Clone(tx.Ranges[1:])
	}
	return t.lastSeqLocked()
}

// Snapshot is a setter: it gives the Tracker the progress with which the snapshot of the tables starts. Call it before
// using the Tracker. Position returns the current progress.
func (t *Tracker) Snapshot(s *Snapshot) { t.snapshot = s }

// BeginRows is Begin for rows that were read with SELECT, by a snapshot or by polling. micros stands in for their
// commit time, in microseconds since 1970. Read closes the entry.
func (t *Tracker) BeginRows(micros int64) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	*t.pushLocked() = entry{fromSelect: true, coords: coordinates{commitMicros: micros}}
	return t.lastSeqLocked()
}

// Read is Close for an entry that BeginRows opened: the caller has read all of the entry's rows and announced their
// records. Once those records are acknowledged, the snapshot's progress is s, which Read retains.
func (t *Tracker) Read(seq uint64, s *Snapshot) Advance {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.entryLocked(seq).snapshot = s
	t.closeLocked(seq)
	return t.advanceLocked()
}

// pushLocked adds an entry at the end of the ring.
func (t *Tracker) pushLocked() *entry {
	if t.count > 0 && !t.entryLocked(t.lastSeqLocked()).closed {
		panic("checkpoint: a transaction begins while the one before is open")
	}

	if t.count == len(t.ring) {
		t.growLocked()
	}
	t.count++
	return t.entryLocked(t.lastSeqLocked())
}

// Published announces that n records of the open transaction seq are about to be enqueued. Despite the name, call it
// before they are published, because an acknowledgement can arrive before the enqueue returns.
func (t *Tracker) Published(seq uint64, n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.entryLocked(seq)
	if e.closed || n < 1 {
		panic(fmt.Sprintf("checkpoint: %d records of transaction %d announced, closed=%t", n, seq, e.closed))
	}

	e.hasRecords = true
	e.outstanding += n
	t.records += n
}

// Close ends transaction seq, all of whose records have been announced. If it has none, it may be merged into the
// previous one, and seq must not be used again.
func (t *Tracker) Close(seq uint64) Advance {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closeLocked(seq)
	return t.advanceLocked()
}

func (t *Tracker) closeLocked(seq uint64) {
	e := t.entryLocked(seq)
	if e.closed {
		panic(fmt.Sprintf("checkpoint: transaction %d closed twice", seq))
	}
	e.closed = true
	if t.count == 1 {
		return
	}

	// Merging keeps the ring short. Otherwise, while one record waits, every transaction on an unwatched table would add
	// an entry. An entry that a Mark covers must not grow, because it has to leave the ring at that mark's AckedThrough.
	before := t.entryLocked(seq - 1)
	mayMerge := seq-1 > t.markedSeq && before.lost == nil && before.fromSelect == e.fromSelect
	bothEmpty := e.empty() && before.empty()
	if mayMerge && (t.gather || bothEmpty) {
		t.mergeLocked(before, e)
	}
}

// mergeLocked moves the newest entry, from, into the entry before it. The sequence number of from becomes free again.
func (t *Tracker) mergeLocked(to, from *entry) {
	// An entry that was never merged has its only commit time in coords, which is overwritten below.
	if to.hasRecords && len(to.commitTimes) == 0 {
		to.commitTimes = append(to.commitTimes, to.coords.commitMicros)
	}
	if from.hasRecords {
		to.commitTimes = append(to.commitTimes, from.coords.commitMicros)
		to.hasRecords = true
		to.outstanding += from.outstanding
	}

	to.snapshot = from.snapshot
	if !to.fromSelect {
		to.addRange(from.firstRange)
		for _, r := range from.moreRanges {
			to.addRange(r)
		}
	}
	to.coords = from.coords
	to.ownSave = to.ownSave && from.ownSave

	*from = entry{}
	t.count--
}

// addRange adds r to the entry's ranges. The binlog of a server with several sources alternates between a few UUIDs, so
// addRange tries to extend each of the newest ranges before it appends another.
func (e *entry) addRange(r gtid.Range) {
	if extend(&e.firstRange, r) {
		return
	}
	for i := len(e.moreRanges) - 1; i >= max(0, len(e.moreRanges)-8); i-- {
		if extend(&e.moreRanges[i], r) {
			return
		}
	}
	e.moreRanges = append(e.moreRanges, r)
}

// extend lengthens to by r if r begins right after it.
func extend(to *gtid.Range, r gtid.Range) bool {
	if to.Last+1 != r.First || to.UUID != r.UUID || to.Tag != r.Tag {
		return false
	}
	to.Last = r.Last
	return true
}

// Skip adds a transaction without records. Consecutive ones share one entry.
func (t *Tracker) Skip(tx Transaction) Advance { return t.skip(tx, false) }

// SkipOwn adds a transaction that only wrote the relay's own checkpoint. It advances the position but not the
// generation, because otherwise each save would cause another save.
func (t *Tracker) SkipOwn(tx Transaction) Advance { return t.skip(tx, true) }

func (t *Tracker) skip(tx Transaction, own bool) Advance {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closeLocked(t.beginLocked(tx, own))
	return t.advanceLocked()
}

// Forget removes the GTIDs in lost from the position. The source has lost those transactions, and may reuse their GTIDs
// for later ones. Forget retains lost.
func (t *Tracker) Forget(lost *gtid.Set) Advance {
	t.mu.Lock()
	defer t.mu.Unlock()

	// The removal waits in the ring, because entries that are still in flight may add the lost GTIDs to the position. It
	// is not a transaction, so it repeats the coordinates of the entry before it.
	at := t.lastDone
	if t.count > 0 {
		at = t.entryLocked(t.lastSeqLocked()).coords
	}
	*t.pushLocked() = entry{closed: true, lost: lost, coords: at}
	return t.advanceLocked()
}

// Acked counts one record as acknowledged for each element of seqs, which is the sequence number of the record's
// transaction. Each record must be passed only once. A caller that passes a record which Kafka does not have must
// itself keep the checkpoint before that record; see Tracker. Acked does not allocate.
func (t *Tracker) Acked(seqs []uint64) Advance {
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, seq := range seqs {
		e := t.entryLocked(seq)
		if e.outstanding == 0 {
			panic(fmt.Sprintf("checkpoint: an acknowledgement too many for transaction %d", seq))
		}
		e.outstanding--
	}
	t.records -= len(seqs)
	return t.advanceLocked()
}

// Mark is a point in the stream of announced records.
type Mark struct {
	lastSeq     uint64 // the newest entry in flight; firstSeq-1 if there is none
	outstanding int    // the outstanding records of that entry, which may still be open and get more
}

// Mark returns the current point in the stream, and the position that the Tracker will have once everything announced
// so far is acknowledged. Exactly-once delivery needs that position in advance, to write it in the same Kafka
// transaction as the records. Mark also keeps later transactions from being merged into the entries before the point.
//
// The caller owns Position.Set. InFlight and the fields after it describe the present.
func (t *Tracker) Mark() (Mark, Position) {
	t.mu.Lock()
	defer t.mu.Unlock()

	p := t.positionLocked()
	m := Mark{lastSeq: t.lastSeqLocked()}
	t.markedSeq = m.lastSeq
	p.Set = p.Set.Clone() // sharedSet must not be modified

	// Do to the copy what advanceLocked will do to the Tracker.
	for i := range t.count {
		e := t.nthLocked(i)
		m.outstanding = e.outstanding
		if !e.closed {
			break // more rows of this transaction may follow, so the position must not contain it
		}
		if e.fromSelect {
			p.Snapshot = e.snapshot
			p.Generation++
			continue
		}
		e.applyTo(p.Set)
		p.Done, p.LastCommitMicros, p.Last = true, e.coords.commitMicros, e.coords.id
		p.BinlogFile, p.BinlogPosition = e.coords.file, e.coords.position
		if !e.ownSave {
			p.Generation++
		}
	}
	return m, p
}

// AckedThrough acknowledges all outstanding records that were announced before m. Once m is taken, Acked must not be
// called for any of them.
func (t *Tracker) AckedThrough(m Mark) Advance {
	t.mu.Lock()
	defer t.mu.Unlock()

	for i := range t.count {
		e := t.nthLocked(i)
		seq := t.firstSeq + uint64(i)
		if seq > m.lastSeq {
			break
		}
		n := e.outstanding
		if seq == m.lastSeq {
			n = m.outstanding // records that were announced after the mark stay outstanding
		}
		e.outstanding -= n
		t.records -= n
	}
	return t.advanceLocked()
}

// advanceLocked moves the oldest entries from the ring into the position, and stops at the first entry that is not
// done. No other code changes doneSet, so the position cannot pass a record that is still outstanding. It can pass a
// held record of a stalled topic, which stops being outstanding before Kafka has it; see Tracker.
func (t *Tracker) advanceLocked() Advance {
	a := Advance{}
	for t.count > 0 && t.ring[t.head].done() {
		e := &t.ring[t.head]
		if e.fromSelect {
			t.snapshot = e.snapshot
		} else {
			e.applyTo(&t.doneSet)
			t.lastDone, t.hasDone = e.coords, true
			if e.hasRecords && t.observe != nil {
				e.report(t.observe)
			}
			t.sharedSet = nil
		}
		if !e.ownSave {
			t.generation++
		}

		a.Transactions++
		*e = entry{}
		t.head = (t.head + 1) & (len(t.ring) - 1)
		t.firstSeq++
		t.count--
	}
	return a
}

// report calls observe for each of the entry's transactions with records.
func (e *entry) report(observe func(int64)) {
	if len(e.commitTimes) == 0 {
		observe(e.coords.commitMicros)
	}
	for _, at := range e.commitTimes {
		observe(at)
	}
}

// applyTo adds the entry's GTIDs to set, or removes them if they are lost.
func (e *entry) applyTo(set *gtid.Set) {
	if e.lost != nil {
		set.Subtract(e.lost)
		return
	}
	includeIn(set, e.firstRange)
	for _, r := range e.moreRanges {
		includeIn(set, r)
	}
}

func includeIn(set *gtid.Set, r gtid.Range) {
	if r.First == r.Last {
		set.Add(gtid.GTID{UUID: r.UUID, Tag: r.Tag, Number: r.First})
		return
	}
	set.AddRange(r)
}

// entryLocked returns the entry with the sequence number seq, which must be in flight.
func (t *Tracker) entryLocked(seq uint64) *entry {
	i := seq - t.firstSeq
	if seq < t.firstSeq || i >= uint64(t.count) {
		panic(fmt.Sprintf("checkpoint: transaction %d is not in flight (%d from %d)", seq, t.count, t.firstSeq))
	}
	return t.nthLocked(int(i))
}

// nthLocked returns entry i of those in flight, counting from the oldest.
func (t *Tracker) nthLocked(i int) *entry { return &t.ring[(t.head+i)&(len(t.ring)-1)] }

// lastSeqLocked returns the sequence number of the newest entry, or firstSeq-1 if the ring is empty.
func (t *Tracker) lastSeqLocked() uint64 { return t.firstSeq + uint64(t.count) - 1 }

// growLocked doubles the ring. It never shrinks, since the caller's in-flight limit bounds it.
func (t *Tracker) growLocked() {
	ring := make([]entry, 2*len(t.ring))
	end := min(t.head+t.count, len(t.ring))
	k := copy(ring, t.ring[t.head:end])
	copy(ring[k:], t.ring[:t.count-k])
	t.ring, t.head = ring, 0
}

// InFlight returns the number of entries in the ring. Merged transactions count as one.
func (t *Tracker) InFlight() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.count
}

// Position returns the current position, which may be past the held records of a stalled topic; see Tracker. The set is
// cloned only if it has changed since the last call.
func (t *Tracker) Position() Position {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.positionLocked()
}

func (t *Tracker) positionLocked() Position {
	if t.sharedSet == nil {
		t.sharedSet = t.doneSet.Clone()
	}

	p := Position{
		Set: t.sharedSet, Generation: t.generation, Snapshot: t.snapshot,
		Done: t.hasDone, LastCommitMicros: t.lastDone.commitMicros, Last: t.lastDone.id,
		BinlogFile: t.lastDone.file, BinlogPosition: t.lastDone.position,
		InFlight: t.count, Records: t.records,
	}
	if t.gather { // count each of the merged transactions that has records
		for i := range t.count {
			p.InFlight += max(1, len(t.nthLocked(i).commitTimes)) - 1
		}
	}
	if t.count > 0 {
		p.OldestCommitMicros = t.ring[t.head].oldestCommit()
	}
	return p
}

// Lookup returns the transaction seq, for error reports, or false if it is not in flight. The caller owns the ranges.
func (t *Tracker) Lookup(seq uint64) (Transaction, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if seq < t.firstSeq || seq-t.firstSeq >= uint64(t.count) {
		return Transaction{}, false
	}
	e := t.entryLocked(seq)
	return Transaction{
		Ranges: append([]gtid.Range{e.firstRange}, e.moreRanges...), CommitMicros: e.coords.commitMicros,
		BinlogFile: e.coords.file, BinlogPosition: e.coords.position, Last: e.coords.id,
	}, true
}
