package app

import (
	"testing"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/support/loss"
	"outbox-relay/internal/testkit/sandbox"
)

func TestSettingThePositionOfAnotherServerIsALossOfTheOldBinlogs(t *testing.T) {
	t.Parallel()
	const here, there = "3e11fa47-71ca-11e1-9e33-c80aa9429562", "4e11fa47-71ca-11e1-9e33-c80aa9429562"
	parse := func(text string) *gtid.Set {
		set, err := gtid.ParseSet(text)
		sandbox.Require(t, err)
		return set
	}
	for _, c := range []struct {
		from, to string
		want     loss.Reason
	}{
		{here + ":1-5", there + ":1-2", loss.OtherServer},
		{here + ":1-5", here + ":1-9", loss.Skipped},
		{"", here + ":1-9", loss.Skipped},
	} {
		moved := MovedCheckpoint(new(config.Config), &checkpoint.Checkpoint{GTIDSet: parse(c.from)}, parse(c.to), nil)
		if len(moved.Losses) != 1 || moved.Losses[0].Reason != c.want {
			t.Errorf("from %q to %q: the losses are %+v, want %s", c.from, c.to, moved.Losses, c.want)
		}
	}
}
