package relay

import (
	"cmp"
	"sync"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
)

// mirrorLag is how far the advised rewind goes back after a change of cluster. The relay cannot know a mirror's lag.
const mirrorLag = time.Hour

// clusterWatch notices that the sink publishes to another Kafka cluster than the checkpoint names.
type clusterWatch struct {
	current func() string // may be nil
	lost    func(loss.Loss)
	rewinds bool // the input has a position

	mu sync.Mutex
	id string
	// reached is the commit time of the position, or a later time. Rows up to saved may have gone to that cluster too:
	// those of a snapshot, and those that a stalled topic does not hold back.
	reached, saved time.Time
}

func newClusterWatch(r *Relay, c *checkpoint.Checkpoint) *clusterWatch {
	w := &clusterWatch{current: r.o.KafkaCluster, lost: r.lost, rewinds: r.o.OpenPoller == nil, id: c.KafkaCluster}
	w.stored(c)
	return w
}

// check returns the cluster for the next checkpoint, after it has recorded a change as a possible loss.
func (w *clusterWatch) check() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.current == nil {
		return w.id
	}
	id := cmp.Or(w.current(), w.id)
	if w.id != "" && id != w.id {
		l := loss.OtherCluster(w.id, id)
		l.To = w.saved
		if w.rewinds {
			l.Rewind = w.reached.Add(-mirrorLag)
		}
		w.lost(l)
	}
	w.id = id
	return id
}

// stored notes a checkpoint that was saved.
func (w *clusterWatch) stored(c *checkpoint.Checkpoint) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.reached, w.saved = cmp.Or(c.Last.CommitTime(), c.Time), c.Time
	if w.reached.After(w.saved) { // the server's clock is ahead
		w.saved = w.reached
	}
}

// storedCluster returns the cluster of the checkpoint that was last loaded or saved.
func (h *history) storedCluster() string {
	if c := h.last.Load(); c != nil {
		return c.KafkaCluster
	}
	return ""
}
