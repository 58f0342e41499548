package hold

import (
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
)

// This file keeps the checkpoint before the records of stalled topics, which a crash would otherwise lose.
//
// A record is *held* from when the Ledger takes it over from the tracker until Kafka acknowledges it, whether the
// record is in the spool or in the sink. After the stall, the Holder *releases* the record, that is, passes it from the
// spool to the sink. A released record is still held.

// A held record has a sequence number from the Ledger instead of the tracker. An acknowledgement returns only that
// number, so the number contains everything that the Ledger needs to know about the record:
//
//	bit 63      set, to distinguish the number from the tracker's
//	bits 52-62  the index of the record's topic in Ledger.topics
//	bits 40-51  the weight: the record's size in weightUnit once it is released; 0 before that, or if it stalls again
//	bits 0-39   a serial number, which identifies the record's resume point
const (
	heldBit     = 1 << 63
	topicShift  = 52
	topicMask   = 1<<11 - 1
	weightShift = 40
	weightMask  = 1<<12 - 1
	serialMask  = 1<<weightShift - 1
	weightUnit  = 512 // bytes
)

const (
	// pointInterval is how long newly held records share one resume point. It is therefore roughly how much of a stalled
	// topic a restart publishes again.
	pointInterval = 250 * time.Millisecond
	maxPoints     = 128
)

func isHeld(seq uint64) bool { return seq&heldBit != 0 }

// ID returns the part of a sequence number that stays the same from Options.Moved to the acknowledgement.
func ID(seq uint64) uint64 {
	if isHeld(seq) {
		return seq &^ (weightMask << weightShift)
	}
	return seq
}

// resumePoint is an earlier position of the tracker, from which a restart would read a group of held records again. The
// position was taken before the tracker let go of any of those records, so it contains none of their transactions.
type resumePoint struct {
	position    checkpoint.Position
	server      string // the server of position's binlog coordinates; empty until Progress sets it
	createdAt   time.Time
	firstSerial uint64           // its records have the serial numbers from here to the next point's
	firstSeq    uint64           // the lowest sequence number that its records had in the tracker
	records     map[uint16]int64 // its unacknowledged records, by the index of their topic
}

// Ledger counts the held records that Kafka has not acknowledged, and keeps the checkpoint before them. The tracker
// cannot do that, because it needs an entry for every transaction after its oldest outstanding record, and a stall can
// last for days. The tracker therefore treats a held record as acknowledged and moves ahead, and the checkpoint uses
// the Ledger's oldest resume point instead. The Ledger does no I/O, and is safe for concurrent use.
type Ledger struct {
	tracker *checkpoint.Tracker
	rules   string       // see checkpoint.Stalled.Rules
	latest  atomic.Int64 // the latest commit time that was read, in microseconds

	// mu guards the fields below. The Ledger calls the tracker while it holds mu.
	mu         sync.Mutex
	points     []*resumePoint // oldest first; each has unacknowledged records
	nextSerial uint64
	topics     []ledgerTopic
	indexes    map[string]uint16 // into topics, for the topics that have held records
	weight     int64             // the total weight of the released records
	changes    uint64            // counts the changes that are worth a save although the tracker has not moved

	snapshotEnd uint64 // see SetSnapshotEnd; 0 before that call

	loaded   *checkpoint.Stalled // from the loaded checkpoint, until the position has passed it; immutable
	diverged bool                // the source has lost transactions that may be in a resume point or in flight
	rerouted *gtid.GTID          // the last transaction given to NoteRerouted, until the position has passed it
}

type ledgerTopic struct {
	name    string
	records int64 // 0 if the index is free
}

// NewLedger returns the ledger of a session. rules is the fingerprint of the session's rules. loaded comes from the
// session's checkpoint, and may be nil. It must have been written under the same rules.
func NewLedger(tracker *checkpoint.Tracker, rules string, loaded *checkpoint.Stalled) *Ledger {
	l := &Ledger{tracker: tracker, rules: rules, indexes: map[string]uint16{}, loaded: loaded}
	if loaded != nil {
		l.NoteCommitTime(loaded.LatestMicros)
	}
	return l
}

// NoteCommitTime tells the Ledger the commit time of a transaction that the caller has read, for Latest. Call it before
// the tracker has the transaction, and from only one goroutine. The times need not be in order, as on a replica of
// several sources.
func (l *Ledger) NoteCommitTime(commitMicros int64) {
	if commitMicros > l.latest.Load() {
		l.latest.Store(commitMicros)
	}
}

// Latest returns the latest commit time that was read, in this session or in the loaded checkpoint's stall.
func (l *Ledger) Latest() int64 { return l.latest.Load() }

// add takes over a record that is still outstanding in the tracker under the number seq, and returns the record's new
// sequence number. It returns false if there are too many topics.
func (l *Ledger) add(topic string, seq uint64, now time.Time) (uint64, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	index, known := l.indexes[topic]
	if !known {
		free := slices.IndexFunc(l.topics, func(t ledgerTopic) bool { return t.records == 0 })
		if free < 0 {
			free = len(l.topics)
			if free > topicMask {
				return 0, false
			}
			l.topics = append(l.topics, ledgerTopic{})
		}
		index = uint16(free)
		l.topics[index].name, l.indexes[topic] = topic, index
	}

	// The record is still outstanding in the tracker, so the tracker's position is before it, as is any earlier point.
	if n := len(l.points); n == 0 || now.Sub(l.points[n-1].createdAt) >= pointInterval {
		l.mergePointsLocked()
		l.points = append(l.points, &resumePoint{
			position: l.tracker.Position(), createdAt: now, firstSerial: l.nextSerial, firstSeq: seq,
			records: map[uint16]int64{},
		})
	}

	newest := l.points[len(l.points)-1]
	newest.records[index]++
	newest.firstSeq = min(newest.firstSeq, seq)
	l.topics[index].records++
	l.nextSerial++
	return heldBit | uint64(index)<<topicShift | (l.nextSerial - 1), true
}

// mergePointsLocked makes room for another resume point, by merging the two neighbors that together span the shortest
// time. The merged point has the older position, so a merge can only cause more duplicates after a restart.
func (l *Ledger) mergePointsLocked() {
	if len(l.points) < maxPoints {
		return
	}

	span := func(i int) time.Duration { return l.points[i+2].createdAt.Sub(l.points[i].createdAt) }
	best := 0
	for i := range len(l.points) - 2 {
		if span(i) < span(best) {
			best = i
		}
	}

	to, from := l.points[best], l.points[best+1]
	for index, n := range from.records {
		to.records[index] += n
	}
	to.firstSeq = min(to.firstSeq, from.firstSeq)
	l.points = slices.Delete(l.points, best+1, best+2)
}

// Acked counts the held records among seqs as acknowledged. It returns the other sequence numbers, which belong to the
// tracker, and reuses the memory of seqs for them.
func (l *Ledger) Acked(seqs []uint64) []uint64 {
	if !slices.ContainsFunc(seqs, isHeld) {
		return seqs // the usual case needs no lock
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(seqs, func(seq uint64) bool {
		if isHeld(seq) {
			l.ackLocked(seq)
		}
		return isHeld(seq)
	})
}

func (l *Ledger) ackLocked(seq uint64) {
	index := uint16(seq >> topicShift & topicMask)
	i := sort.Search(len(l.points), func(i int) bool { return l.points[i].firstSerial > seq&serialMask }) - 1
	if i < 0 || l.points[i].records[index] == 0 { // as in the tracker, continuing could make a checkpoint skip rows
		panic("hold: an acknowledgement too many")
	}

	p, t := l.points[i], &l.topics[index]
	l.weight -= int64(seq >> weightShift & weightMask)
	t.records--
	if t.records == 0 {
		delete(l.indexes, t.name)
	}

	p.records[index]--
	if p.records[index] == 0 {
		delete(p.records, index)
		l.changes++ // the checkpoint may now be able to report more of this topic as published
	}
	if len(p.records) == 0 {
		l.points = slices.Delete(l.points, i, i+1)
	}
}

// setReleasedSize sets how many bytes of a held record count toward Limits.Window, and returns the record's sequence
// number with that weight. size is 0 for a record that is stalled again, or could not be released after all.
func (l *Ledger) setReleasedSize(seq uint64, size int) uint64 {
	weight := min(uint64(size+weightUnit-1)/weightUnit, weightMask)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.weight += int64(weight) - int64(seq>>weightShift&weightMask)
	return ID(seq) | weight<<weightShift
}

// ReleasedBytes returns the approximate size in bytes of the released records that Kafka has yet to acknowledge.
// Records that have stalled again do not count.
func (l *Ledger) ReleasedBytes() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.weight * weightUnit
}

// Oldest returns an estimate of when the oldest held record was committed, and false if no record is held. It is the
// commit time of the first transaction after the oldest resume point, so it may be too early.
func (l *Ledger) Oldest() (time.Time, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.points) == 0 {
		return time.Time{}, false
	}
	return time.UnixMicro(l.points[0].position.OldestCommitMicros), true
}

// Has reports whether records of a topic are held.
func (l *Ledger) Has(topic string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, held := l.indexes[topic]
	return held
}

// oldestByTopic is Oldest for each topic.
func (l *Ledger) oldestByTopic() map[string]time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := map[string]time.Time{}
	for topic, p := range l.oldestPointsLocked() {
		out[topic] = time.UnixMicro(p.position.OldestCommitMicros)
	}
	return out
}

// oldestPointsLocked returns the oldest resume point of each topic that has held records.
func (l *Ledger) oldestPointsLocked() map[string]*resumePoint {
	out := make(map[string]*resumePoint, len(l.indexes))
	for _, p := range l.points {
		if len(out) == len(l.indexes) {
			break
		}
		for index := range p.records {
			if name := l.topics[index].name; out[name] == nil {
				out[name] = p
			}
		}
	}
	return out
}

// Passed reports whether Kafka has acknowledged every held record whose number in the tracker was seq or lower.
func (l *Ledger) Passed(seq uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !slices.ContainsFunc(l.points, func(p *resumePoint) bool { return p.firstSeq <= seq })
}

// Forget tells the Ledger that the source has lost transactions, and removes them from the resume points. Call it
// before the tracker's Forget. The source may reuse their GTIDs, and a restart must not mistake the new transactions
// for published ones. Checkpoints therefore have no Stalled until nothing is held or in flight.
func (l *Ledger) Forget(lost *gtid.Set) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.diverged = true
	l.loaded = nil
	l.changes++
	for _, p := range l.points {
		p.position.Set = gtid.Minus(p.position.Set, lost)
		if lost.Contains(p.position.Last) {
			p.position.Last = gtid.GTID{}
		}
	}
}

// NoteRerouted tells the Ledger that a record of transaction id goes to a different topic than the row's INSERT would,
// as a corrected row can. Call it before that record is enqueued. A Replay knows only the INSERT's topic, so it could
// treat the row as published while the record was still held for the other topic. Checkpoints therefore have no Stalled
// until their position has passed the transaction.
func (l *Ledger) NoteRerouted(id gtid.GTID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rerouted = &id
}

// SetSnapshotEnd tells the Ledger which sequence number the last rows of a snapshot have in the tracker. See
// passSnapshotLocked.
func (l *Ledger) SetSnapshotEnd(seq uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.snapshotEnd = seq
}

// passSnapshotLocked moves the oldest resume point to the end of the snapshot once Kafka has acknowledged all of the
// snapshot's rows. ahead is the tracker's position.
//
// A row from the binlog can be held while the last rows of the snapshot are still in flight. Its resume point would
// then keep the checkpoint inside the snapshot for as long as the stall lasts, and every restart would repeat those
// rows.
func (l *Ledger) passSnapshotLocked(ahead checkpoint.Position) {
	// Once the tracker has passed the snapshot, each of the snapshot's rows is either in Kafka or held.
	trackerHasPassed := l.snapshotEnd > 0 && !ahead.Snapshot.Reading()
	someAreHeld := slices.ContainsFunc(l.points, func(p *resumePoint) bool { return p.firstSeq <= l.snapshotEnd })
	if oldest := &l.points[0].position; trackerHasPassed && !someAreHeld && oldest.Snapshot.Reading() {
		oldest.Snapshot = ahead.Snapshot
		l.changes++
	}
}

// Position returns the oldest resume point, or the tracker's position if no record is held. Unlike Progress, it changes
// nothing. The result is not meant to be saved: its Generation leaves out the Ledger's changes, and its Snapshot may be
// behind, because only Progress calls passSnapshotLocked.
func (l *Ledger) Position() checkpoint.Position {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.points) > 0 {
		return l.points[0].position
	}
	return l.tracker.Position()
}

// Progress is what a checkpoint may safely store.
type Progress struct {
	// Position is before every unacknowledged record. Its Generation also counts the changes of Stalled.
	Position checkpoint.Position
	Server   string              // the server of Position's binlog coordinates
	Stalled  *checkpoint.Stalled // may be nil
}

// Progress returns what a checkpoint may store now. server is the one that is being read. Progress also updates the
// Ledger: it assigns server to the new resume points, and drops the state that the position has passed.
func (l *Ledger) Progress(server string) Progress {
	l.mu.Lock()
	defer l.mu.Unlock()

	// While records are held, the tracker's position is ahead of them, and the oldest resume point replaces it.
	ahead := l.tracker.Position()
	out := Progress{Position: ahead, Server: server}
	for _, p := range l.points {
		if p.server == "" {
			p.server = server
		}
	}
	if len(l.points) > 0 {
		l.passSnapshotLocked(ahead)
		out.Position, out.Server = l.points[0].position, l.points[0].server
	}
	out.Position.Generation = ahead.Generation + l.changes

	// Drop the state that the position has left behind.
	if len(l.points) == 0 && ahead.InFlight == 0 {
		l.diverged = false
	}
	if l.loaded != nil && out.Position.Set.ContainsSet(l.loaded.Through) {
		l.loaded = nil
	}
	if l.rerouted != nil && out.Position.Set.Contains(*l.rerouted) {
		l.rerouted = nil
	}

	// Stalled lets a restart omit rows, so the restart must read the same rows again. A snapshot's second SELECT may
	// return different ones. Forget and NoteRerouted explain the other two conditions.
	repeatable := !l.diverged && l.rerouted == nil && !out.Position.Snapshot.Reading()
	stalls := len(l.points) > 0 || l.loaded != nil
	if stalls && repeatable {
		out.Stalled = l.stalledLocked(out.Position.Set, ahead)
	}
	return out
}
