package relay

import (
	"testing"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
)

func TestTheLossOfAnotherClusterCoversRowsPublishedDuringAStall(t *testing.T) {
	t.Parallel()
	saved := time.Now()
	position, published := saved.Add(-5*time.Hour), saved.Add(-time.Minute)
	var got loss.Loss
	w := clusterWatch{
		currentCluster: func() string { return "new" }, recordLoss: func(l loss.Loss) { got = l }, canRewind: true, id: "old",
	}
	w.noteSaved(&checkpoint.Checkpoint{
		Time: saved, Last: &checkpoint.Last{CommitMicros: position.UnixMicro()},
		Stalled: &checkpoint.Stalled{LatestMicros: published.UnixMicro()},
	})
	if w.check(); got.Reason != loss.KafkaCluster || got.EndedBefore(published) || got.Rewind.After(position) {
		t.Errorf("the possible loss is %+v", got)
	}
}
