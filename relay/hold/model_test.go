package hold

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

var seeds = flag.Uint64("seeds", 40, "runs of TestModel")

// TestModel runs a Holder, a Ledger and a tracker between a scripted source and a model of the publisher, under random
// stalls, missing schemas, new partitions and crashes.
func TestModel(t *testing.T) {
	dir, total := t.TempDir(), counts{}
	for seed := range *seeds {
		m := newModel(t, seed, dir, &total)
		for range 6000 {
			m.step(true)
		}
		m.finish()
	}
	t.Logf("%+v", total)
	if total.recalled == 0 || total.leftOut == 0 || total.refused == 0 || total.framed == 0 || total.thinned == 0 {
		t.Errorf("the runs did not reach every path: %+v", total)
	}
}

func TestEveryPartitionGetsItsTurnInASlowCatchUp(t *testing.T) {
	const partitions, rowsEach = 3, 2 * turnRecords
	m := newModel(t, 2, t.TempDir(), &counts{})
	parts := make([]modelPartition, partitions)
	m.topics["t1"].parts = parts
	seq := m.tracker.Begin(checkpoint.Transaction{Ranges: []gtid.Range{{UUID: uuid, First: 1, Last: 1}}})
	m.tracker.Published(seq, partitions*(1+rowsEach))
	record := func(partition int) Record {
		return Record{Seq: seq, Record: &router.Record{Topic: "t1", Key: []byte{byte(partition)}}}
	}
	for i := range parts {
		parts[i].stalled = true
		sandbox.Require(t, m.enqueue(record(i)))
	}
	m.holder.Tend(m.now)
	for i := range partitions * rowsEach {
		sandbox.Require(t, m.holder.Hold(record(i%partitions), m.now))
	}
	clear(parts)

	var released [partitions]int
	for range partitions * turnRecords {
		m.holder.Tend(m.now)
		sandbox.Require(t, m.holder.Release(m.take(false), func(r Record) error {
			released[r.Key[0]]++
			m.ledger.Acked([]uint64{r.Seq})
			return nil
		}))
	}
	if released != [partitions]int{turnRecords, turnRecords, turnRecords} {
		t.Errorf("the partitions released %v records", released)
	}
}

func TestTheReportNamesTheFirstRowWithoutASchema(t *testing.T) {
	m := newModel(t, 2, t.TempDir(), &counts{})
	for _, id := range []string{"1", "2"} {
		m.holder.AwaitSchema(&router.Record{Topic: "t0", Table: "shop.outbox", ID: []byte(id)}, errModel, m.now)
	}
	if got := m.holder.Report().Topics["t0"].OldestRow; got != (sink.Row{Table: "shop.outbox", ID: "1"}) {
		t.Errorf("got %+v", got)
	}
}

func TestTheTrackerPassesTwoThousandHeldTopics(t *testing.T) {
	const topics = 2000
	m := newModel(t, 2, t.TempDir(), &counts{})
	m.holder = New(Options{
		Dir: t.TempDir(), Disk: 1 << 30, Ledger: m.ledger, Moved: func(from, _ uint64) { m.tracker.Acked([]uint64{from}) },
	})
	defer m.holder.Close()
	seq := m.tracker.Begin(checkpoint.Transaction{Ranges: []gtid.Range{{UUID: uuid, First: 1, Last: 1}}})
	m.tracker.Published(seq, topics)
	for i := range topics {
		sandbox.Require(t, m.holder.Hold(Record{Seq: seq, Record: &router.Record{Topic: fmt.Sprint(i)}}, m.now))
	}
	m.tracker.Close(seq)
	if n := m.tracker.InFlight(); n != 0 {
		t.Errorf("%d transactions stay in the tracker, which the other topics would fill", n)
	}
}

func TestTrimKeepsTheFirstRecordOfEachQueue(t *testing.T) {
	m := newModel(t, 2, t.TempDir(), &counts{})
	seq := m.tracker.Begin(checkpoint.Transaction{Ranges: []gtid.Range{{UUID: uuid, First: 1, Last: 1}}})
	m.tracker.Published(seq, 4)
	for _, rec := range []*router.Record{
		{Topic: "t0", Key: []byte("a")}, {Topic: "t0", Key: []byte("b"), Subject: "s"}, {Topic: "t0", Key: []byte("c")},
		{Topic: "t1", Key: []byte("d")},
	} {
		sandbox.Require(t, m.holder.Hold(Record{Seq: seq, Record: rec}, m.now))
	}
	seqs, err := m.holder.Trim()
	sandbox.Require(t, err)
	m.holder.Tend(m.now)
	var keys []string
	for n := m.take(false); n != nil; n = m.take(false) {
		sandbox.Require(t, m.holder.Release(n, func(r Record) error {
			keys, seqs = append(keys, string(r.Key)), append(seqs, r.Seq)
			return nil
		}))
	}
	m.ledger.Acked(seqs)
	if slices.Sort(keys); fmt.Sprint(keys) != "[a d]" || m.ledger.Has("t0") || m.ledger.Has("t1") {
		t.Errorf("released %v; %d records are accounted for", keys, len(seqs))
	}
}

type counts struct{ recalled, leftOut, refused, framed, thinned int }

// healthy is a topic that never stalls.
const healthy = "t0"

type modelRow struct {
	topic, key string
	tx         int64
	number     int // among the rows of its key
	delivered  bool
}

type model struct {
	*testing.T
	*counts

	seed   uint64
	random *rand.Rand
	limits Limits
	now    time.Time
	rows   []*modelRow
	topics map[string]*modelTopic
	names  []string
	stored []byte

	// These are lost in a crash.
	tracker *checkpoint.Tracker
	ledger  *Ledger
	holder  *Holder
	replay  *Replay
	next    int            // row to read
	seq     uint64         // of the open transaction, or 0
	inHand  bool           // the row is announced to the tracker
	last    map[string]int // number of each key's last record
	framing *Next
	done    *gtid.Set // the stored checkpoint promises not to repeat the healthy topic's rows of these
}

type modelTopic struct {
	parts    []modelPartition
	noSchema bool
}

type modelPartition struct {
	queue            []sink.RecalledRecord
	stalled, sending bool
}

var uuid = gtid.UUID{1}

func idOf(tx int64) gtid.GTID { return gtid.GTID{UUID: uuid, Number: tx} }

func newModel(t *testing.T, seed uint64, dir string, total *counts) *model {
	random := rand.New(rand.NewPCG(seed, 0))
	m := &model{
		T: t, counts: total, seed: seed, random: random, now: time.Unix(1, 0), topics: map[string]*modelTopic{},
		limits: Limits{Dir: dir, Disk: []int64{0, 4 << 10, 1 << 20}[seed%3], Memory: 4 << 10, Window: 4 << 10},
	}
	if seed%5 == 0 {
		m.limits.Memory = 1 << 20
	}
	for i := range []int{2, 4, 40}[random.IntN(3)] {
		m.names = append(m.names, fmt.Sprint("t", i))
		m.topics[m.names[i]] = &modelTopic{parts: make([]modelPartition, 1+random.IntN(3))}
	}
	numbers := map[string]int{}
	for tx := int64(1); tx <= 600; tx++ {
		for range 1 + random.IntN(3) {
			topic := m.names[random.IntN(len(m.names))*random.IntN(3)%len(m.names)]
			key := fmt.Sprint(topic, "/", random.IntN(4))
			numbers[key]++
			m.rows = append(m.rows, &modelRow{topic: topic, key: key, tx: tx, number: numbers[key]})
		}
	}
	m.stored, _ = checkpoint.Marshal(&checkpoint.Checkpoint{Name: "m", GTIDSet: &gtid.Set{}})
	m.done = &gtid.Set{}
	m.restart()
	return m
}

func (m *model) failf(format string, args ...any) {
	m.Helper()
	m.Fatalf("seed %d: %s", m.seed, fmt.Sprintf(format, args...))
}

func (m *model) restart() {
	if m.holder != nil {
		m.checkUnpublished()
		m.holder.Close()
	}
	c, err := checkpoint.Unmarshal(m.stored, "m")
	sandbox.Require(m.T, err)
	m.tracker = checkpoint.NewTracker(c.GTIDSet)
	m.ledger = NewLedger(m.tracker, "rules", c.Stalled)
	m.holder = New(Options{
		Limits: m.limits, Sink: m, Ledger: m.ledger, Moved: func(from, _ uint64) { m.tracker.Acked([]uint64{from}) },
	})
	m.replay, m.seq, m.inHand, m.last, m.framing = m.ledger.Replay(), 0, false, map[string]int{}, nil
	if m.next = slices.IndexFunc(m.rows, func(r *modelRow) bool { return !c.GTIDSet.Contains(idOf(r.tx)) }); m.next < 0 {
		m.next = len(m.rows)
	}
	for _, t := range m.topics {
		for i := range t.parts {
			t.parts[i].queue = nil
		}
	}
}

// checkUnpublished demands what a skip relies on: each row that was read is in the log, or is listed.
func (m *model) checkUnpublished() {
	listed := map[string]bool{}
	for _, name := range m.names {
		sandbox.Require(m.T, m.holder.Unpublished(name, func(rec *router.Record) { listed[string(rec.Value)] = true }))
	}
	for i, row := range m.rows[:m.next] {
		if !row.delivered && !listed[strconv.Itoa(i)] {
			m.failf("row %d of key %s is not listed as unpublished", row.number, row.key)
		}
	}
}

func (m *model) step(faults bool) {
	m.now = m.now.Add(100 * time.Millisecond)
	name := m.names[m.random.IntN(len(m.names))]
	t := m.topics[name]
	part := &t.parts[m.random.IntN(len(t.parts))]
	switch x := m.random.IntN(1000); {
	case x < 400:
		m.read()
	case x < 600:
		m.deliver()
	case x < 680:
		m.holder.Tend(m.now)
	case x < 800:
		m.release(m.take(false))
	case x < 930:
		m.frame()
	case x < 950:
		m.save()
	case !faults:
	case x < 965:
		part.sending = !part.sending
	case x < 970 && !slices.ContainsFunc(t.parts, func(p modelPartition) bool { return len(p.queue) > 0 }):
		t.parts = append(t.parts, modelPartition{})
	case x == 970 && m.seed%2 == 1:
		m.restart()
	case name == healthy || name == "t1" && part.stalled && m.seed%5 == 0: // that stall lasts
	case x < 992:
		part.stalled = m.random.IntN(3) == 0
	default:
		t.noSchema = m.random.IntN(3) == 0
	}
}

// read is one step of the pump.
func (m *model) read() {
	if m.next == len(m.rows) || m.seq == 0 && m.tracker.InFlight() >= 16 {
		return
	}
	row := m.rows[m.next]
	if m.seq == 0 {
		ranges := []gtid.Range{{UUID: uuid, First: row.tx, Last: row.tx}}
		if m.replay != nil && !m.replay.Read(ranges, row.tx) {
			m.replay.End()
			m.replay = nil
		}
		m.ledger.NoteCommitTime(row.tx)
		m.seq = m.tracker.Begin(checkpoint.Transaction{Ranges: ranges, CommitMicros: row.tx, Last: idOf(row.tx)})
	}
	if m.replay != nil && m.replay.Published(idOf(row.tx), row.topic) {
		m.leftOut++
	} else if !m.publish(row) {
		m.refused++
		return
	}
	if m.next++; m.next == len(m.rows) || m.rows[m.next].tx != row.tx {
		m.tracker.Close(m.seq)
		m.seq = 0
	}
}

func (m *model) publish(row *modelRow) bool {
	if row.topic == healthy && m.done.Contains(idOf(row.tx)) {
		m.failf("a restart repeats transaction %d of the healthy topic; it was published through %s", row.tx, m.done)
	}
	if !m.inHand {
		m.tracker.Published(m.seq, 1)
	}
	r := Record{Seq: m.seq, Record: &router.Record{
		Topic: row.topic, Key: []byte(row.key), Value: strconv.AppendInt(nil, int64(m.next), 10),
		Partition: router.AnyPartition,
	}}
	if m.holder.AwaitsSchema(row.topic) {
		r.Subject = "s"
	} else if m.topics[row.topic].noSchema {
		r.Subject = "s"
		m.holder.AwaitSchema(&router.Record{Topic: row.topic}, errModel, m.now)
	}
	if m.holder.Holds(r.Record) || r.Unframed() {
		m.inHand = m.holder.Hold(r, m.now) != nil
	} else {
		m.inHand = m.enqueue(r) != nil
	}
	return !m.inHand
}

var errModel = errors.New("not now")

func (m *model) enqueue(r Record) error {
	t, waiting := m.topics[r.Topic], 0
	for _, other := range m.topics {
		for _, p := range other.parts {
			waiting += max(len(p.queue)-1, 0)
		}
	}
	if r.Unframed() {
		m.failf("an unframed record reaches the sink")
	} else if waiting >= 20 {
		return errModel
	}
	p := &t.parts[m.PartitionOf(r.Record, int32(len(t.parts)))]
	p.queue = append(p.queue, sink.RecalledRecord{Record: r.Record, Seq: r.Seq})
	return nil
}

func (m *model) take(framing bool) *Next {
	n, err := m.holder.Next(framing, m.now)
	sandbox.Require(m.T, err)
	return n
}

func (m *model) release(n *Next) {
	if n != nil {
		_ = m.holder.Release(n, m.enqueue)
	}
}

// frame takes two steps, since anything can happen while the registry responds.
func (m *model) frame() {
	n := m.framing
	switch m.framing = nil; {
	case n == nil:
		m.framing = m.take(true)
	case n.Unframed() && m.topics[n.Topic].noSchema:
		m.holder.AwaitSchema(n.Record.Record, errModel, m.now)
	default:
		n.Subject = ""
		m.framed++
		m.release(n)
	}
}

// deliver appends some records to the log. Within a session, each key continues without a gap or a repetition.
func (m *model) deliver() {
	for _, name := range m.names {
		for i := range m.topics[name].parts {
			p := &m.topics[name].parts[i]
			for len(p.queue) > 0 && !p.stalled && m.random.IntN(2) == 0 {
				index, _ := strconv.Atoi(string(p.queue[0].Value))
				row := m.rows[index]
				if last, ok := m.last[row.key]; ok && row.number != last+1 {
					m.failf("row %d of key %s follows row %d", row.number, row.key, last)
				}
				if slices.ContainsFunc(m.rows[:index], func(r *modelRow) bool { return !r.delivered && r.key == row.key }) {
					m.failf("row %d of key %s overtakes an earlier one", row.number, row.key)
				}
				row.delivered, m.last[row.key] = true, row.number
				m.tracker.Acked(m.ledger.Acked([]uint64{p.queue[0].Seq}))
				p.queue = p.queue[1:]
			}
		}
	}
}

// save stores a checkpoint, which must claim no row that is not in the log.
func (m *model) save() Progress {
	x := m.ledger.Progress("server")
	if len(m.ledger.points) == maxPoints {
		m.thinned++
	}
	claimed := &Replay{loaded: &checkpoint.Stalled{Through: x.Position.Set}}
	if x.Stalled != nil {
		claimed = &Replay{loaded: x.Stalled, waiting: waitingOf(x.Stalled, x.Position.Set)}
	}
	for _, row := range m.rows {
		if id := idOf(row.tx); !row.delivered && (x.Position.Set.Contains(id) || claimed.Published(id, row.topic)) {
			m.failf("the checkpoint passes transaction %d of %s: %s, %+v", row.tx, row.topic, x.Position.Set, x.Stalled)
		}
	}
	if len(m.ledger.points) > maxPoints || x.Stalled != nil && len(x.Stalled.Waiting) > maxGroups {
		m.failf("%d pins, %+v", len(m.ledger.points), x.Stalled)
	}
	var err error
	m.stored, err = checkpoint.Marshal(&checkpoint.Checkpoint{Name: "m", GTIDSet: x.Position.Set, Stalled: x.Stalled})
	sandbox.Require(m.T, err)
	m.done.AddSet(m.tracker.Position().Set)
	return x
}

// finish lets the healthy topic reach its end during the stalls, if there is room, and then the others.
func (m *model) finish() {
	run := func(what string, waits func(*modelRow) bool) {
		for steps := 0; m.next < len(m.rows) || slices.ContainsFunc(m.rows, waits); steps++ {
			if m.step(false); steps > 200_000 {
				m.failf("%s is stuck at row %d", what, m.next)
			}
		}
	}
	for _, t := range m.topics {
		for i := range t.parts {
			t.parts[i].sending = false
		}
	}
	if max(m.limits.Disk, m.limits.Memory) == 1<<20 {
		run("the healthy topic", func(r *modelRow) bool { return !r.delivered && r.topic == healthy })
	}
	for _, t := range m.topics {
		t.noSchema = false
		for i := range t.parts {
			t.parts[i].stalled = false
		}
	}
	run("the catch-up", func(r *modelRow) bool {
		_, held := m.ledger.Oldest()
		return !r.delivered || held || m.tracker.InFlight() > 0
	})
	m.holder.Tend(m.now)
	if x := m.save(); x.Stalled != nil || x.Position.Set.Count() != 600 ||
		!m.holder.Idle() || m.ledger.ReleasedBytes() != 0 {
		m.failf("at the end: %+v, idle %t, %d bytes released", x, m.holder.Idle(), m.ledger.ReleasedBytes())
	}
}

func (m *model) Stalling() <-chan struct{} { return nil }

func (m *model) PartitionOf(rec *router.Record, n int32) int32 {
	return int32(rec.Key[len(rec.Key)-1]) % n
}

func (m *model) Stalls() (stalls []sink.StalledTopic) {
	for _, name := range m.names {
		s := sink.StalledTopic{Name: name, Count: int32(len(m.topics[name].parts)), Isolated: true}
		for i, p := range m.topics[name].parts {
			if p.stalled && len(p.queue) > 0 {
				s.Partitions, s.Records = append(s.Partitions, int32(i)), s.Records+len(p.queue)
			}
		}
		if s.Records > 0 {
			stalls = append(stalls, s)
		}
	}
	return stalls
}

func (m *model) Unacknowledged(visit func(*router.Record)) {
	for _, t := range m.topics {
		for _, p := range t.parts {
			for _, r := range p.queue {
				visit(r.Record)
			}
		}
	}
}

func (m *model) Recall(name string, take bool, keep func(*router.Record, uint64) uint64) (out []sink.RecalledRecord) {
	for i := range m.topics[name].parts {
		p := &m.topics[name].parts[i]
		if !p.stalled || len(p.queue) == 0 {
			continue
		}
		if take {
			out, p.queue = append(out, p.queue[1:]...), p.queue[:1:1]
		}
		for j := range p.queue {
			if r := &p.queue[j]; j > 0 || !p.sending {
				r.Seq = keep(r.Record, r.Seq)
			}
		}
	}
	m.recalled += len(out)
	return out
}

// stalledAfter returns a ledger whose topic "late" waits from the start, while the others are published through n.
func stalledAfter(n int64) (*Ledger, *checkpoint.Tracker) {
	tracker := checkpoint.NewTracker(&gtid.Set{})
	l := NewLedger(tracker, "rules", nil)
	for tx := int64(1); tx <= n; tx++ {
		l.NoteCommitTime(10 * tx)
		seq := tracker.Begin(checkpoint.Transaction{
			Ranges: []gtid.Range{{UUID: uuid, First: tx, Last: tx}}, CommitMicros: 10 * tx, Last: idOf(tx),
		})
		tracker.Published(seq, 1)
		l.add("late", seq, time.Time{})
		tracker.Acked([]uint64{seq})
		tracker.Close(seq)
	}
	return l, tracker
}

func TestReusedGTIDsAreNotLeftOut(t *testing.T) {
	before, _ := stalledAfter(5)
	tracker := checkpoint.NewTracker(&gtid.Set{})
	l := NewLedger(tracker, "rules", before.Progress("").Stalled)
	r := l.Replay()
	read := func(tx, micros int64) bool { return r.Read([]gtid.Range{{UUID: uuid, First: tx, Last: tx}}, micros) }
	if !read(1, 10) || !read(2, 20) || !r.Published(idOf(2), "other") || r.Published(idOf(2), "late") {
		t.Fatal("the transactions that the source has kept are not recognized")
	}
	if read(3, 51) || r.Reused(idOf(5), 50) || !r.Reused(idOf(5), 49) {
		t.Fatal("a transaction with another commit time counts as published")
	}
	if unread, through := r.End(), l.Progress("").Stalled.Through; unread.Count() != 3 || through.Count() != 2 {
		t.Errorf("%s were not found, and the next checkpoint claims %s", unread, through)
	}
}

func TestDivergenceEndsTheClaimBeyondThePosition(t *testing.T) {
	l, tracker := stalledAfter(5)
	lost := &gtid.Set{}
	lost.Add(idOf(5))
	l.Forget(lost)
	tracker.Forget(lost)
	if x := l.Progress(""); x.Stalled != nil || !x.Position.Set.IsEmpty() || l.Passed(1) {
		t.Errorf("got %+v", x)
	}
}
