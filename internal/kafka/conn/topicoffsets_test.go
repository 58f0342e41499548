package conn

import (
	"fmt"
	"math"
	"strings"
	"testing"
)

func restarted(before *TopicIDs) *TopicIDs {
	after := new(TopicIDs)
	after.Load(before.State())
	after.LoadOffsets(before.Offsets())
	return after
}

func TestABoundHoldsOnlyForItsTopicAndCluster(t *testing.T) {
	key := KeyOf("orders", 40)
	for name, c := range map[string]struct {
		happen  func(*TopicIDs)
		cluster string
		want    int64
	}{
		"nothing":              {func(*TopicIDs) {}, "east", 77},
		"unreadable fields":    {func(ids *TopicIDs) { ids.LoadOffsets("x = :=1 " + ids.Offsets() + "?") }, "east", 77},
		"a move":               {func(*TopicIDs) {}, "west", 0},
		"a write after a move": {func(ids *TopicIDs) { ids.Wrote("west", "orders", "1") }, "west", 0},
		"a truncation":         {(*TopicIDs).ForgetEnds, "east", 0},
		"a rollback":           {func(ids *TopicIDs) { ids.Load(ids.State()) }, "east", 0},
		"a new topic": {func(ids *TopicIDs) {
			ids.Forget("orders")
			ids.Wrote("east", "orders", "2")
		}, "east", 0},
	} {
		ids := new(TopicIDs)
		ids.Wrote("east", "orders", "1")
		ids.Reached(key, 77)
		c.happen(ids)
		if got := restarted(ids).Bound(c.cluster, key); got != c.want {
			t.Errorf("after %s the bound is %d, want %d", name, got, c.want)
		}
	}
}

func TestTheLastPartitionsAreStoredInUnderFourKilobytes(t *testing.T) {
	const topics = 300
	name := func(i int) string { return fmt.Sprint(strings.Repeat("x", 246), i) }
	ids := new(TopicIDs)
	for i := range topics {
		ids.Wrote("c", name(i), "1")
		ids.Reached(KeyOf(name(i), math.MaxInt32), math.MaxInt64)
		ids = restarted(ids)
	}

	if size := len(ids.Offsets()); size != 3839 {
		t.Errorf("the longest offsets have %d bytes", size)
	}
	for i := range topics {
		kept := ids.Bound("c", KeyOf(name(i), math.MaxInt32)) > 0
		if kept != (i >= topics-maxOffsets) {
			t.Errorf("partition %d is kept: %v", i, kept)
		}
	}
}
