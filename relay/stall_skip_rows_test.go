package relay

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/sink"
	"outbox-relay/relay/hold"
	"outbox-relay/router"
)

// digitSink takes a key for the number of its partition.
type digitSink struct{ sink.Isolator }

func (digitSink) PartitionOf(rec *router.Record, _ int32) int32 { return int32(rec.Key[0] - '0') }

var stalledSource = gtid.UUID{0x0a, 15: 1}

// readThrough returns the first transactions of stalledSource.
func readThrough(last int64) *gtid.Set {
	set := &gtid.Set{}
	set.AddRange(gtid.Range{UUID: stalledSource, First: 1, Last: last})
	return set
}

func committedAt(number, micros int64) *binlog.Transaction {
	return &binlog.Transaction{
		Ranges: []gtid.Range{{UUID: stalledSource, First: number, Last: number}}, CommitMicros: micros,
	}
}

func TestASkipCoversOnlyTheRowsThatWereWaiting(t *testing.T) {
	server := stalledSource.String() + ":"
	record := func(row string) *router.Record { // written as partition@number#row
		key, position, _ := strings.Cut(row, "@")
		header := router.Header{Key: router.PositionHeader, Value: []byte(server + position)}
		return &router.Record{Topic: "t", Key: []byte(key), Headers: []router.Header{header}}
	}
	claim := &checkpoint.Stalled{Through: readThrough(50)}
	for name, c := range map[string]struct {
		stored          checkpoint.Checkpoint
		letter          string
		covered, spared string
	}{
		"each partition has its own start": {
			stored:  checkpoint.Checkpoint{Stalled: claim},
			covered: "0@20#1 0@21#0 1@39#0 1@50#0", spared: "0@20#0 0@19#5 1@38#0 2@50#0",
		},
		"a dead letter is pending": {
			stored: checkpoint.Checkpoint{Stalled: claim}, letter: "2@30#0", covered: "2@30#0", spared: "2@29#0",
		},
		"part is published again": {
			stored: checkpoint.Checkpoint{Stalled: &checkpoint.Stalled{Through: readThrough(30)}}, covered: "2@31#0",
			spared: "2@30#0",
		},
		"all is published again": {covered: "0@11#0 2@50#0", spared: "0@10#0"},
		"a transaction is partially published": {
			stored:  checkpoint.Checkpoint{Begun: []checkpoint.Begun{{GTID: server + "11", Rows: 2}}},
			covered: "2@11#2 2@12#0", spared: "2@11#1",
		},
	} {
		t.Run(name, func(t *testing.T) {
			skip := checkpoint.TopicSkip{Topic: "t", Through: readThrough(50), Listed: readThrough(50), Partitions: 3}
			for row := range strings.FieldsSeq("0@20#1 1@40#0 1@39#0 0@45#0") {
				extendSkipToRecord(&skip, digitSink{}, record(row))
			}
			if c.letter != "" {
				extendSkipToRecord(&skip, digitSink{},
					poison.NewDeadLetter(record(c.letter), &poison.Poison{Reason: "r"}, "dead", "n", time.Now()))
			}
			c.stored.GTIDSet = readThrough(10)
			extendSkipToDuplicates(&skip, &c.stored)
			skips := topicSkips{stored: []checkpoint.TopicSkip{skip}, sink: digitSink{}}
			check := func(rows string, wantCovered, wantSpared bool) {
				for row := range strings.FieldsSeq(rows) {
					rec := record(row)
					id, n, _ := poison.ParsePosition(string(rec.Headers[0].Value))
					found, spared := skips.findAndCount(rec, &origin{id: id}, n)
					if (found != nil) != wantCovered || spared != wantSpared {
						t.Errorf("row %s: covered %t, spared %t", row, found != nil, spared)
					}
				}
			}
			check(c.covered, true, false)
			check(c.spared, false, true)
			check("0@51#0", false, false)
		})
	}
}

// Other rules may send a topic rows that the operator has never seen waiting for it.
func TestASkipDoesNotDropTheRowsThatAReloadReroutes(t *testing.T) {
	for rules, wantDropped := range map[string]bool{"same": true, "other": false} {
		o := Options{Target: Target{Isolation: &Isolation{Rules: rules}}}
		l := loader{relay: &Relay{opts: o, log: slog.New(slog.DiscardHandler)}}
		c := &checkpoint.Checkpoint{
			GTIDSet: readThrough(10), Stalled: &checkpoint.Stalled{Through: readThrough(50), Rules: "same"},
			TopicSkips: []checkpoint.TopicSkip{{Topic: "t", Through: readThrough(50), Rules: "same"}},
		}
		l.dropOutdatedStall(c)
		l.planTopicSkip(c)
		skips, from := topicSkips{stored: c.TopicSkips}, origin{id: gtid.GTID{UUID: stalledSource, Number: 20}}
		if skip, _ := skips.findAndCount(&router.Record{Topic: "t"}, &from, 0); (skip != nil) != wantDropped {
			t.Errorf("%s rules: dropped %t", rules, skip != nil)
		}
	}
}

// retried collects the transactions whose failures are forgotten.
type retried struct{ gtid.Set }

func (*retried) ForgetFailure(string)                      {}
func (r *retried) ForgetFailuresIn(transactions *gtid.Set) { r.AddSet(transactions) }

// After a failover a later transaction may come first. A spared row that a broker had rejected then waits again, and
// the next session leaves it out.
func TestARejectedRowThatASkipSparesStaysFailed(t *testing.T) {
	for name, c := range map[string]struct {
		listed *gtid.Set
		want   *gtid.Set
	}{
		"nothing is spared": {nil, gtid.Minus(readThrough(50), readThrough(10))},
		"rows are spared":   {readThrough(30), gtid.Minus(readThrough(50), readThrough(30))},
	} {
		forgotten, claim := &retried{}, &checkpoint.Stalled{Through: readThrough(50), LatestMicros: 100}
		s := &stalls{
			log: slog.New(slog.DiscardHandler), failures: forgotten,
			held: hold.NewLedger(checkpoint.NewTracker(readThrough(10)), "", claim),
		}
		s.skips.stored = []checkpoint.TopicSkip{{Topic: "t", Through: readThrough(30), Listed: c.listed}}
		if newRereadFilter(s).beginTransaction(committedAt(51, 101)) != nil || !forgotten.Equal(c.want) {
			t.Errorf("%s: forgot the failures of %s, want %s", name, &forgotten.Set, c.want)
		}
	}
}

// A replica of several sources has commit times in any order.
func TestARestartDuringAStallRepeatsNothingWhateverTheCommitTimes(t *testing.T) {
	for _, micros := range [][]int64{{100, 200}, {200, 100}} {
		tracker := checkpoint.NewTracker(readThrough(10))
		held := hold.NewLedger(tracker, "", &checkpoint.Stalled{Through: readThrough(50)}) // keeps a claim in the saves
		in := binlogInput{pump: &pump{tracker: tracker, progress: newProgress(tracker), held: held}}
		for i, at := range micros {
			if err := in.publishRows(t.Context(), committedAt(11+int64(i), at)); err != nil {
				t.Fatal(err)
			}
		}
		replay := hold.NewLedger(checkpoint.NewTracker(readThrough(10)), "", held.Progress("").Stalled).Replay()
		if !replay.Read(committedAt(11, micros[0]).Ranges, micros[0]) {
			t.Errorf("commit times %v: the restart repeats everything", micros)
		}
	}
}
