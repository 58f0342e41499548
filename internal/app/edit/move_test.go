package edit

import (
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/testkit/sandbox"
)

func TestAMoveIsAPossibleLossUnlessItIsProvedSafe(t *testing.T) {
	t.Parallel()
	const here, there = "3e11fa47-71ca-11e1-9e33-c80aa9429562:", "4e11fa47-71ca-11e1-9e33-c80aa9429562:"
	parse := func(text string) *gtid.Set {
		set, err := gtid.ParseSet(text)
		sandbox.Require(t, err)
		return set
	}
	reset := &loss.Loss{Reason: loss.BinlogReset}
	for _, at := range []struct{ before, old, after, other string }{
		{here + "1-3", here + "1-5", here + "1-9", there + "1-2"},
		{"0-1-3", "0-1-5", "0-1-9", "0-2-2"},
		{"binlog.000001:900", "binlog.000002:500", "binlog.000002:900", "other.000001:200"},
	} {
		plain := &checkpoint.Checkpoint{GTIDSet: parse(at.old)}
		stalled := &checkpoint.Checkpoint{GTIDSet: parse(at.old), Stalled: &checkpoint.Stalled{Through: parse(at.after)}}
		inSnapshot := &checkpoint.Checkpoint{
			GTIDSet: parse(at.old), Snapshot: checkpoint.NewSnapshot([]string{"app.o"}, time.Now()),
		}
		empty := &checkpoint.Checkpoint{GTIDSet: parse("")}
		polling := &checkpoint.Checkpoint{GTIDSet: parse(""), Polling: true}
		for name, c := range map[string]struct {
			move Move
			to   string
			want loss.Reason
		}{
			"back":                    {Move{Old: plain, compared: true}, at.before, ""},
			"in place":                {Move{Old: plain, compared: true}, at.old, ""},
			"to empty":                {Move{Old: plain, compared: true}, "", ""},
			"back in a snapshot":      {Move{Old: inSnapshot, compared: true}, at.before, ""},
			"back in a stall":         {Move{Old: stalled, compared: true}, at.before, ""},
			"from another store":      {Move{Old: plain, LoadErr: checkpoint.ErrNotFound, compared: true}, at.old, ""},
			"back, offline":           {Move{Old: plain}, at.before, loss.BinlogReset},
			"in place, offline":       {Move{Old: plain}, at.old, loss.BinlogReset},
			"back after a reset":      {Move{Old: plain, compared: true, history: reset}, at.before, loss.BinlogReset},
			"forward after a reset":   {Move{Old: plain, compared: true, history: reset}, at.after, loss.BinlogReset},
			"forward":                 {Move{Old: plain, compared: true}, at.after, loss.Skipped},
			"forward from empty":      {Move{Old: empty, compared: true}, at.after, loss.Skipped},
			"forward in a snapshot":   {Move{Old: inSnapshot, compared: true}, at.after, loss.Skipped},
			"past stalled topics":     {Move{Old: stalled, compared: true}, at.after, loss.Skipped},
			"to another server":       {Move{Old: plain}, at.other, loss.OtherServer},
			"out of poll mode":        {Move{Old: polling}, at.old, loss.Skipped},
			"out of poll mode, empty": {Move{Old: polling}, "", loss.Skipped},
			"no checkpoint":           {Move{LoadErr: checkpoint.ErrNotFound}, at.old, loss.Skipped},
			"no checkpoint, empty":    {Move{LoadErr: checkpoint.ErrNotFound}, "", loss.Skipped},
			"damaged":                 {Move{LoadErr: checkpoint.ErrDamaged}, at.old, loss.Skipped},
			"missing, empty":          {Move{LoadErr: checkpoint.ErrLost}, "", loss.Skipped},
		} {
			c.move.Config, c.move.To = new(config.Config), parse(c.to)
			moved := c.move.Checkpoint()
			var got loss.Reason
			for _, l := range moved.Losses {
				got += l.Reason
			}
			if got != c.want {
				t.Errorf("%s at %s: the losses are %+v, want %q", name, at.old, moved.Losses, c.want)
			}
			if moved.Stalled != nil || moved.Snapshot.Reading() != (c.move.Old == inSnapshot) {
				t.Errorf("%s: the stall is %v and the snapshot %v", name, moved.Stalled, moved.Snapshot)
			}
		}
	}
}

// The application may have written to a new server for long while the relay still read the old one.
func TestAMoveToAnotherServerCoversItsEarlierRows(t *testing.T) {
	t.Parallel()
	const here, there = "3e11fa47-71ca-11e1-9e33-c80aa9429562:", "4e11fa47-71ca-11e1-9e33-c80aa9429562:"
	read := time.Unix(1_700_000_000, 0)
	before, after := read.Add(-time.Hour), read.Add(time.Hour)
	other, reset := &loss.Loss{Reason: loss.OtherServer}, &loss.Loss{Reason: loss.BinlogReset}
	old := &checkpoint.Checkpoint{
		GTIDSet: new(gtid.Set), Last: &checkpoint.Last{GTID: here + "5", CommitMicros: read.UnixMicro()},
	}
	sandbox.Require(t, old.GTIDSet.UnmarshalText([]byte(here+"1-5")))
	for name, c := range map[string]struct {
		move Move
		to   string
		want time.Time
	}{
		"forward":            {Move{compared: true, begin: before}, here + "1-9", read},
		"past a purge":       {Move{compared: true, history: &loss.Loss{Reason: loss.Purged}}, here + "1-9", read},
		"after a reset":      {Move{compared: true, history: reset, begin: after}, here + "1-2", read},
		"to a clone":         {Move{compared: true, history: reset, begin: before}, here + "1-9", before},
		"to a replica":       {Move{compared: true, begin: before}, here + "1-3," + there + "1-2", before},
		"to another server":  {Move{compared: true, history: other, begin: before}, there + "1-2", before},
		"to one that purged": {Move{compared: true, history: other}, there + "1-2", time.Time{}},
		"offline":            {Move{}, here + "1-9", time.Time{}},
	} {
		c.move.Old, c.move.To = old, new(gtid.Set)
		sandbox.Require(t, c.move.To.UnmarshalText([]byte(c.to)))
		if got := c.move.Loss().From; !got.Equal(c.want) {
			t.Errorf("%s: the possible loss begins at %v, want %v", name, got, c.want)
		}
	}
}
