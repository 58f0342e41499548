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

// A held record has a sequence number of the Ledger instead of the tracker's. From the top, its bits are: a flag, the
// index of its topic, its weight while it is being released, and a serial number.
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
	// pointInterval is how long records join one pin, and so about how much of a stalled topic a restart repeats.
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

// resumePoint is a position of the tracker that some held records come after.
type resumePoint struct {
	position    checkpoint.Position
	server      string // that its binlog coordinates belong to; empty until the next save
	createdAt   time.Time
	firstSerial uint64           // of its first record; the records up to the next pin's are its own
	firstSeq    uint64           // the lowest that they had in the tracker
	records     map[uint16]int64 // unacknowledged, by topic
}

// Ledger takes over from the tracker the accounting of held records. The tracker then counts them as acknowledged and
// moves on, and the Ledger keeps the checkpoint before them. It does no I/O and is safe for concurrent use.
type Ledger struct {
	tracker *checkpoint.Tracker
	rules   string
	latest  atomic.Int64 // commit time

	mu         sync.Mutex
	points     []*resumePoint // oldest first; each has records
	nextSerial uint64
	topics     []ledgerTopic
	indexes    map[string]uint16
	weight     int64  // of the released records, in weightUnit
	changes    uint64 // counts what is worth a save although the tracker has not moved

	snapshotEnd uint64 // see SnapshotEnds; 0 before that call

	loaded   *checkpoint.Stalled // from the checkpoint, until the position has passed it; immutable
	diverged bool                // the source has lost transactions that may be in a pin or in flight
	rerouted *gtid.GTID          // the last one of Rerouted, until the position has passed it
}

type ledgerTopic struct {
	name    string
	records int64 // 0 if the index is free
}

// NewLedger returns the ledger of a session. loaded is from its checkpoint, was written under these rules, and may be
// nil.
func NewLedger(tracker *checkpoint.Tracker, rules string, loaded *checkpoint.Stalled) *Ledger {
	l := &Ledger{tracker: tracker, rules: rules, indexes: map[string]uint16{}, loaded: loaded}
	if loaded != nil {
		l.Read(loaded.LatestMicros)
	}
	return l
}

// Read reports the commit time of a transaction, before the tracker has it. The times need not be in order, as on a
// replica of several sources. One goroutine calls it.
func (l *Ledger) Read(commitMicros int64) {
	if commitMicros > l.latest.Load() {
		l.latest.Store(commitMicros)
	}
}

// Latest returns the latest commit time that was read, in this session or in the loaded checkpoint's stall.
func (l *Ledger) Latest() int64 { return l.latest.Load() }

// add counts a record that is still outstanding in the tracker, and returns its new sequence number. It returns false
// if there are too many topics.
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

// mergePointsLocked makes room for a pin by merging the two that then span the shortest time.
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

// Acked counts the held records among seqs as acknowledged, and returns the others, in the memory of seqs.
func (l *Ledger) Acked(seqs []uint64) []uint64 {
	if !slices.ContainsFunc(seqs, isHeld) {
		return seqs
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
	if i < 0 || l.points[i].records[index] == 0 { // as in the tracker: a checkpoint could skip rows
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
		l.changes++
	}
	if len(p.records) == 0 {
		l.points = slices.Delete(l.points, i, i+1)
	}
}

// setReleasedSize returns seq for a record of which size bytes count as released; 0 if it waits.
func (l *Ledger) setReleasedSize(seq uint64, size int) uint64 {
	weight := min(uint64(size+weightUnit-1)/weightUnit, weightMask)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.weight += int64(weight) - int64(seq>>weightShift&weightMask)
	return ID(seq) | weight<<weightShift
}

// Released returns about how many bytes were released and are neither acknowledged nor stalled again.
func (l *Ledger) Released() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.weight * weightUnit
}

// Oldest returns a time before the commit of every held record, and false if there are none.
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

// oldestPointsLocked returns the oldest pin of each topic.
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

// Passed reports whether no record is held that had this sequence number in the tracker, or an earlier one.
func (l *Ledger) Passed(seq uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !slices.ContainsFunc(l.points, func(p *resumePoint) bool { return p.firstSeq <= seq })
}

// Forget reports transactions that the source has lost, before the tracker learns of them. Their GTIDs may come again,
// so until nothing is held or in flight, checkpoints say nothing about what is published beyond their position.
func (l *Ledger) Forget(lost *gtid.Set) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.diverged, l.loaded = true, nil
	l.changes++
	for _, p := range l.points {
		p.position.Set = gtid.Minus(p.position.Set, lost)
		if lost.Contains(p.position.Last) {
			p.position.Last = gtid.GTID{}
		}
	}
}

// Rerouted reports a transaction with a record for another topic than its INSERT names, before that is enqueued. A
// Replay knows only the INSERT's topic, so it could take the row for published while its record was still waiting.
// Until their position has passed it, checkpoints therefore say nothing about what is published beyond.
func (l *Ledger) Rerouted(id gtid.GTID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rerouted = &id
}

// SnapshotEnds reports the sequence number that the last rows of a snapshot have in the tracker.
func (l *Ledger) SnapshotEnds(seq uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.snapshotEnd = seq
}

// passSnapshotLocked moves the oldest pin to the end of the snapshot once Kafka has acknowledged all of the snapshot's
// rows. ahead is the tracker's position.
//
// A row from the binlog can be held while the last rows of the snapshot are still in flight. Its pin would then keep
// the checkpoint inside the snapshot for as long as the stall lasts, and every restart would repeat those rows.
func (l *Ledger) passSnapshotLocked(ahead checkpoint.Position) {
	holdsSnapshotRows := func(p *resumePoint) bool { return p.firstSeq <= l.snapshotEnd }
	isAcknowledged := l.snapshotEnd > 0 && !ahead.Snapshot.Reading() && !slices.ContainsFunc(l.points, holdsSnapshotRows)
	if oldest := &l.points[0].position; isAcknowledged && oldest.Snapshot.Reading() {
		oldest.Snapshot = ahead.Snapshot
		l.changes++
	}
}

// Position returns Progress.Position, apart from its Generation.
func (l *Ledger) Position() checkpoint.Position {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.points) > 0 {
		return l.points[0].position
	}
	return l.tracker.Position()
}

// Progress is what a checkpoint may say.
type Progress struct {
	// Position is before every unacknowledged record. Its Generation also counts the changes of Stalled.
	Position checkpoint.Position
	Server   string              // that its binlog coordinates belong to
	Stalled  *checkpoint.Stalled // may be nil
}

// Progress returns the present progress. server is the one that is being read.
func (l *Ledger) Progress(server string) Progress {
	l.mu.Lock()
	defer l.mu.Unlock()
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
	l.diverged = l.diverged && (len(l.points) > 0 || ahead.InFlight > 0)
	if l.loaded != nil && out.Position.Set.ContainsSet(l.loaded.Through) {
		l.loaded = nil
	}
	if l.rerouted != nil && out.Position.Set.Contains(*l.rerouted) {
		l.rerouted = nil
	}

	// A second SELECT may return other rows, so nothing of a snapshot, or after it, can be left out.
	repeatable := !l.diverged && l.rerouted == nil && !out.Position.Snapshot.Reading()
	stalls := len(l.points) > 0 || l.loaded != nil
	if stalls && repeatable {
		out.Stalled = l.stalledLocked(out.Position.Set, ahead)
	}
	return out
}
