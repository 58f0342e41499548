package publisher

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
)

// This file notices a truncated partition that gets no more records, by asking its leader where it ends.
//
// For example, a partition has acknowledged the offsets below 7, and its leader now says that it ends at 5. A cleanly
// elected leader returns an error until it knows the true end (KIP-207). A deposed one may say 5, so the leader is
// asked a second time, after another broker has named it.

const (
	tailsEvery   = time.Minute
	tailsTimeout = 5 * time.Second // of a connection with its one request
	// tailsRetry is the pause between the attempts of a round, and tailsPatience is how long a round waits for a new
	// leader to respond.
	tailsRetry    = 500 * time.Millisecond
	tailsPatience = 5 * time.Second
)

// partitionID identifies a partition. The topic id distinguishes the partitions of a re-created topic from the old
// ones.
type partitionID struct {
	topic, topicID string
	index          int32
}

// leaderEpochs has the highest known leader epoch of some partitions.
type leaderEpochs map[partitionID]int32

// covers reports whether e has this epoch of a partition, or a later one.
func (e leaderEpochs) covers(id partitionID, epoch int32) bool {
	known, has := e[id]
	return has && known >= epoch
}

func (e leaderEpochs) raise(id partitionID, epoch int32) {
	if !e.covers(id, epoch) {
		e[id] = epoch
	}
}

// tailChecker compares the ends of partitions with their acknowledged offsets. It has its own goroutine and
// connections, so that a dead leader delays no record.
type tailChecker struct {
	p        *Publisher
	wake     chan struct{}
	caughtUp chan struct{} // receives after a round that a survey waits for

	// mu guards the fields below it. run is the only writer of checked, so it reads that field without the lock.
	mu           sync.Mutex
	startedEmpty bool         // there were no stored offsets at the start, and the first survey is still to come
	wanted       leaderEpochs // the epochs that the next round must check
	checked      leaderEpochs // the epochs that the finished rounds have checked
}

func newTailChecker(p *Publisher) *tailChecker {
	return &tailChecker{
		p: p, wake: make(chan struct{}, 1), caughtUp: make(chan struct{}, 1),
		wanted: leaderEpochs{}, checked: leaderEpochs{}, startedEmpty: p.opts.Cluster.Topics.Offsets() == "",
	}
}

// ensureChecked asks for a round unless every written partition of the given topics has been checked under its current
// leader, because a partition can lose its tail at an election. It returns true if no round is needed. It does not
// block.
func (c *tailChecker) ensureChecked(topics map[string]*sarama.TopicMetadata) bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.startedEmpty { // any acknowledged record is only a moment old
		c.startedEmpty = false
		return true
	}

	current := true
	for _, name := range c.p.opts.Cluster.Topics.Names() {
		m := topics[name]
		if m == nil {
			continue
		}
		for _, part := range m.Partitions {
			if id := (partitionID{name, idOf(m), part.ID}); !c.checked.covers(id, part.LeaderEpoch) {
				c.wanted.raise(id, part.LeaderEpoch)
				current = false
			}
		}
	}

	if !current {
		async.Notify(c.wake)
	}
	return current
}

// run does a round every minute and whenever ensureChecked asks for one, until ctx ends. A round that fails also counts
// as a check, because an outage must not stop the cleanup for good.
func (c *tailChecker) run(ctx context.Context) {
	timer := time.NewTimer(tailsEvery)
	defer timer.Stop()
	for {
		routine := false
		select {
		case <-ctx.Done():
			return
		case <-c.wake:
		case <-timer.C:
			routine = true
		}

		c.mu.Lock()
		epochs := c.wanted
		c.wanted = leaderEpochs{}
		c.mu.Unlock()

		maps.DeleteFunc(epochs, c.checked.covers)
		if routine || len(epochs) > 0 {
			c.round(ctx, epochs)
			timer.Reset(tailsEvery)
		}
		if ctx.Err() != nil {
			return
		}

		c.mu.Lock()
		for id, epoch := range epochs {
			c.checked.raise(id, epoch)
		}
		c.mu.Unlock()
		if !routine {
			async.Notify(c.caughtUp)
		}
	}
}

// round reads the ends of the written partitions, and reports a loss if a partition ends before the same acknowledged
// offset twice. It adds the leader epochs that it sees to epochs.
func (c *tailChecker) round(ctx context.Context, epochs leaderEpochs) {
	written := &c.p.opts.Cluster.Topics
	deadline := time.Now().Add(tailsPatience)
	// A partition is short if its leader reports an end before the acknowledged one.
	short := map[partitionID]int64{} // the ackedEnd of each partition that was short once
	var witnesses []string           // the brokers to ask for the leaders first

	for written.Offsets() != "" {
		meta := c.p.metadataFrom(ctx, slices.Concat(witnesses, c.p.addresses()), written.Names())
		undecided := len(meta.Brokers) == 0 && len(epochs) > 0

		for _, t := range c.p.readTails(ctx, meta, epochs) {
			switch {
			case t.end == unknownEnd:
				// Another attempt is worthwhile for a partition that was short, or whose leader has not been checked yet.
				undecided = undecided || short[t.partitionID] > 0 || !c.checked.covers(t.partitionID, t.epoch)
			case t.end >= t.ackedEnd:
				delete(short, t.partitionID)
			case short[t.partitionID] == t.ackedEnd && c.p.reportShortTail(t):
				return
			default:
				if witnesses == nil { // however long the first attempt took, there is time for a second
					deadline = time.Now().Add(tailsPatience)
				}
				short[t.partitionID] = t.ackedEnd
				undecided = true
				witnesses = leaderLast(meta.Brokers, t.leader)
			}
		}

		if !undecided || time.Now().After(deadline) || backoff.Sleep(ctx, tailsRetry) != nil {
			return
		}
	}
}

// leaderLast returns the addresses of the brokers, with the leader's at the end. A deposed leader may still name
// itself, so the other brokers are asked first.
func leaderLast(brokers []*sarama.Broker, leader string) (addrs []string) {
	for _, b := range brokers {
		if b.Addr() != leader {
			addrs = append(addrs, b.Addr())
		}
	}
	return append(addrs, leader)
}

// reportShortTail reports the loss of a partition's tail. It returns false instead if the publisher has stopped, or has
// seen another acknowledged offset or a newer leader since the tail was read.
func (p *Publisher) reportShortTail(t *tail) bool {
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()

	cluster := p.opts.Cluster
	if p.closed || cluster.Topics.Bound(cluster.ID(), conn.KeyOf(t.topic, t.index)) != t.ackedEnd {
		return false
	}
	used := p.topics[t.topic]
	sameTopic := used != nil && t.topicID != "" && used.id == t.topicID
	if sameTopic && int(t.index) < len(used.parts) && used.parts[t.index].leaderEpoch > t.epoch {
		return false
	}

	p.reportTruncationLocked(t.topic, t.index, fmt.Sprintf(wentBack, t.ackedEnd, t.end))
	return true
}
