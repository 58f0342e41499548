package edit

import (
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
)

// Even the empty GTID set passes the unread transactions from before a switch to GTIDs.
func TestARewindDoesNotReplaceAnOffsetWithGTIDs(t *testing.T) {
	t.Parallel()
	offset, err := gtid.ParseSet("binlog.000001:5748")
	if err != nil {
		t.Fatal(err)
	}
	r := Rewind{Server: &binlog.Server{GTIDMode: "ON"}, position: new(gtid.Set)}
	if to, err := r.From(&checkpoint.Checkpoint{GTIDSet: offset}); err == nil {
		t.Errorf("%s is rewound to %q", offset, to)
	}
}
