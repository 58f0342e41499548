package rulehistory

import (
	"fmt"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/router"
)

func TestEachMovedTableGetsItsOwnCatchUp(t *testing.T) {
	t.Parallel()
	through := func(n int) *gtid.Set {
		set, err := gtid.ParseSet(fmt.Sprint("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-", n))
		if err != nil {
			t.Fatal(err)
		}
		return set
	}

	for _, c := range []struct {
		stopped  []int // where the previous source of each table stopped; this source is at 100
		position int
		unread   string
	}{
		{[]int{90}, 90, "[10]"},
		{[]int{120}, 100, "[]"},
		{[]int{90, 90}, 90, "[10 10]"},
		{[]int{90, 95, 80}, 80, "[10 5 20]"},
	} {
		h := &History{Periods: []Period{{}}, Starts: []Start{{Snapshots: []string{"app.t0", "app.new"}}}}
		stored := &checkpoint.Checkpoint{GTIDSet: through(100), RuleHistory: h.encode()}
		for i, stopped := range c.stopped {
			table := router.TableName{Schema: "app", Name: fmt.Sprint("t", i)}
			gap := checkpoint.Gap{Tables: []string{table.String()}, After: through(stopped)}
			Inherit(stored, gap, []router.TableName{table}, new(gtid.Set), time.Now())
		}

		h = Decode(stored.RuleHistory)
		var unread []uint64
		for _, catchUp := range h.Renames.CatchUps(false) {
			unread = append(unread, catchUp.Unread.Count())
		}
		if fmt.Sprint(unread) != c.unread || !stored.GTIDSet.Equal(through(c.position)) {
			t.Errorf("%v: the position is %s, and %v transactions are unread", c.stopped, stored.GTIDSet, unread)
		}
		if !h.HasInherited("app.t0") || h.HasInherited("app.new") || fmt.Sprint(h.Starts[0].Snapshots) != "[app.new]" {
			t.Errorf("%v: the start is %+v", c.stopped, h.Starts[0])
		}
	}
}
