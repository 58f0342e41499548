package relay

import (
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/stall"
	"outbox-relay/router"
)

// digitSink takes a key for the number of its partition.
type digitSink struct{ stall.Sink }

func (digitSink) PartitionOf(rec *router.Record, _ int32) int32 { return int32(rec.Key[0] - '0') }

func TestASkipCoversOnlyTheRowsThatWereWaiting(t *testing.T) {
	const server = "0a000000-0000-0000-0000-000000000001:"
	through := func(last string) *gtid.Set {
		set, err := gtid.ParseSet(server + "1-" + last)
		if err != nil {
			t.Fatal(err)
		}
		return set
	}
	record := func(row string) *router.Record { // written as partition@number#row
		key, position, _ := strings.Cut(row, "@")
		header := router.Header{Key: router.PositionHeader, Value: []byte(server + position)}
		return &router.Record{Topic: "t", Key: []byte(key), Headers: []router.Header{header}}
	}
	claim := &checkpoint.Stalled{Through: through("50")}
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
			stored: checkpoint.Checkpoint{Stalled: &checkpoint.Stalled{Through: through("30")}}, covered: "2@31#0",
			spared: "2@30#0",
		},
		"all is published again": {covered: "0@11#0 2@50#0", spared: "0@10#0"},
		"a transaction is partially published": {
			stored:  checkpoint.Checkpoint{Begun: []checkpoint.Begun{{GTID: server + "11", Rows: 2}}},
			covered: "2@11#2 2@12#0", spared: "2@11#1",
		},
	} {
		t.Run(name, func(t *testing.T) {
			skip := checkpoint.TopicSkip{Topic: "t", Through: through("50"), Listed: through("50"), Partitions: 3}
			for row := range strings.FieldsSeq("0@20#1 1@40#0 1@39#0 0@45#0") {
				addUnpublished(&skip, digitSink{}, record(row))
			}
			if c.letter != "" {
				addUnpublished(&skip, digitSink{}, deadLetter(record(c.letter), &Poison{Reason: "r"}, "dead", "n", time.Now()))
			}
			c.stored.GTIDSet = through("10")
			widenSkip(&skip, &c.stored)
			skips := topicSkips{stored: []checkpoint.TopicSkip{skip}, sink: digitSink{}}
			check := func(rows string, wantCovered, wantSpared bool) {
				for row := range strings.FieldsSeq(rows) {
					rec := record(row)
					id, n, _ := parseRow(string(rec.Headers[0].Value))
					if found, spared := skips.find(rec, &origin{id: id}, n); (found != nil) != wantCovered || spared != wantSpared {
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
