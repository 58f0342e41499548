package outboxread

import (
	"testing"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
)

func TestWhichRowsAfterTheCheckpointArePassedInAStall(t *testing.T) {
	const server = "3e11fa47-71ca-11e1-9e33-c80aa9429562:"
	read, _ := gtid.ParseSet(server + "1-9")
	some, _ := gtid.ParseSet(server + "1-5")
	stored := &checkpoint.Checkpoint{Stalled: &checkpoint.Stalled{
		Through: read, LatestMicros: 100,
		Waiting: []checkpoint.WaitingTopics{{Topics: []string{"first"}}, {Topics: []string{"second"}, Through: some}},
	}}

	for _, c := range []struct {
		topic, transaction string
		micros             int64
		want               bool
	}{
		{"flowing", "9", 100, true},
		{"flowing", "10", 100, false},
		{"flowing", "9", 101, false}, // it has reused that GTID
		{"first", "3", 100, false},
		{"second", "5", 100, true},
		{"second", "6", 100, false},
	} {
		row := Row{Position: []byte(server + c.transaction), Micros: c.micros}
		if got := row.HandledDuringStall(stored, c.topic); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
