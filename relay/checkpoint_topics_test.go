package relay

import (
	"testing"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/problem/loss"
)

func TestASessionDropsOffsetsThatWouldRepeatALoss(t *testing.T) {
	truncation := loss.List{{Reason: loss.KafkaTruncated}}
	recreation := loss.List{{Reason: loss.KafkaTruncated, Topics: []string{"other"}}}
	for name, c := range map[string]struct {
		savedBy            string
		stored, unsaved    loss.List
		loads, keepsMemory bool
	}{
		"a reload":              {savedBy: "this", loads: true, keepsMemory: true},
		"a takeover":            {savedBy: "other", loads: true},
		"a re-created topic":    {savedBy: "other", stored: recreation, loads: true},
		"a stored truncation":   {savedBy: "other", stored: truncation},
		"an unsaved truncation": {savedBy: "this", unsaved: truncation, keepsMemory: true},
	} {
		cluster, key := new(conn.Identity), conn.KeyOf("orders", 0)
		topics := &cluster.Topics
		topics.Wrote("c", "orders", "1")
		topics.Reached(key, 7)
		cluster.KeepEnds("orders", conn.Ends{Offsets: []int64{8}})

		r := &Relay{opts: Options{Instance: "this", Target: Target{Cluster: clusterOf{topics}}}}
		r.history = &history{losses: lossState{open: c.unsaved}}
		r.loadTopicState(&checkpoint.Checkpoint{
			Instance: c.savedBy, Losses: c.stored, TopicIDs: topics.State(), TopicOffsets: topics.Offsets(),
		})

		loaded, kept := topics.Bound("c", key) == 7, cluster.TakeEnds("orders").Offsets != nil
		if loaded != c.loads || kept != c.keepsMemory {
			t.Errorf("%s: stored offsets loaded: %v, those in memory kept: %v", name, loaded, kept)
		}
	}
}
