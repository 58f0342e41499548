package txn

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
)

// Kafka 4.3 completes a transaction without writing the markers of partitions that have no leader (KAFKA-20734). Their
// records stay hidden and share the outcome of the producer's next transaction there, so an abort would delete them.
//
// The coordinator drops a marker by its own metadata. If that shows the same leader epoch after the transaction is
// complete as before its commit, the partition had a leader throughout and has its marker. Otherwise an empty
// transaction is committed on the partition, which does no harm where the marker was written. This needs no Read ACL.

// firstDroppingLevel is metadata.version 4.3-IV0. Brokers that support it are 4.3.0 or later, whatever level is in use.
const firstDroppingLevel = 30

// repeatGrace is how long a step of a repeated commit outlasts its context. Left open, it would end in an abort.
const repeatGrace = time.Second

// Partition names a partition.
type Partition struct {
	Topic string
	Index int32
}

// Epochs are the leader epochs of partitions.
type Epochs map[Partition]int32

// noEpoch differs from whatever a broker reports, including the -1 of one that has no epochs.
const noEpoch = -2

func (e Epochs) byTopic() map[string][]int32 {
	topics := map[string][]int32{}
	for p := range e {
		topics[p.Topic] = append(topics[p.Topic], p.Index)
	}
	return topics
}

func (e Epochs) topics() []string { return slices.Sorted(maps.Keys(e.byTopic())) }

// commit is a commit whose markers are not confirmed yet. Until they are, no other transaction begins and no new
// epoch is taken: the coordinator's state tells the next instance that there is something to confirm.
type commit struct {
	step   step
	epochs Epochs // before the commit
	again  bool   // it repeats an earlier commit
	// unsettled, if not nil, receives the partitions whose leader has changed or is missing.
	unsettled func(changed, leaderless []Partition)
}

type step uint8

const (
	adding step = iota
	ending
	confirming
)

// CommitAndConfirm is Commit, but returns only once every partition has its marker, which can mean waiting for a
// leader. epochs lists the transaction's partitions as they were known at any time before the call. unsettled is
// called with those that need attention, and must not block. After the end of ctx, the next call on c continues.
func (c *Coordinator) CommitAndConfirm(
	ctx context.Context, epochs Epochs, unsettled func(changed, leaderless []Partition),
) error {
	return c.finishWith(ctx, &commit{step: ending, epochs: epochs, unsettled: unsettled})
}

// Recommit writes commit markers to partitions, by topic, and confirms them. No transaction may be open.
func (c *Coordinator) Recommit(ctx context.Context, partitions map[string][]int32) error {
	epochs := Epochs{}
	for topic, indexes := range partitions {
		for _, i := range indexes {
			epochs[Partition{topic, i}] = noEpoch
		}
	}
	return c.finishWith(ctx, &commit{step: confirming, epochs: epochs, again: true})
}

// DropsMarkers reports whether c has met a coordinator with the defect, and so confirms its commits.
func (c *Coordinator) DropsMarkers() bool { return c.dropsMarkers.Load() }

// TakeLost returns, once, the topics in which a commit could not be repeated. Committed records may be gone there.
func (c *Coordinator) TakeLost() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	topics := c.lost
	c.lost = nil
	return topics
}

func (c *Coordinator) finishWith(ctx context.Context, next *commit) error {
	if err := c.finish(ctx, next); err != nil {
		return c.settle(ctx, err)
	}
	return c.outdateUnanswered(ctx)
}

// finishInterrupted confirms a commit whose caller gave up. The caller's own request reports a lost producer.
func (c *Coordinator) finishInterrupted(ctx context.Context) error {
	if err := c.finish(ctx, nil); !producerLost(err) {
		return err
	}
	return nil
}

func producerLost(err error) bool { return errors.Is(err, errLost) || errors.Is(err, ErrFenced) }

// finish continues the unconfirmed commit or, if there is none, begins next, which may be nil.
func (c *Coordinator) finish(ctx context.Context, next *commit) error {
	select {
	case c.finishing <- struct{}{}:
		defer func() { <-c.finishing }()
	case <-ctx.Done():
		return c.ended(ctx, "committing", ctx.Err())
	}
	if c.unconfirmed == nil || !c.unconfirmed.again && !c.dropsMarkers.Load() {
		c.unconfirmed = next
	}
	for c.unconfirmed != nil {
		x := c.unconfirmed
		done, err := c.advance(ctx, x)
		if done || producerLost(err) {
			c.unconfirmed = nil
		}
		if x.again && producerLost(err) { // even at Add, since an attempt without a response may have begun it
			c.o.Logger.Error("cannot repeat a commit that may lack markers; run outbox-relay verify",
				"topics", x.epochs.topics(), "err", err)
			c.mu.Lock()
			c.lost = append(c.lost, x.epochs.topics()...)
			c.mu.Unlock()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// advance takes one step. A step that fails can be repeated.
func (c *Coordinator) advance(ctx context.Context, x *commit) (done bool, err error) {
	if x.again && x.step != confirming {
		graceful, cancel := context.WithCancel(context.WithoutCancel(ctx))
		defer cancel()
		defer context.AfterFunc(ctx, func() { time.AfterFunc(repeatGrace, cancel) })()
		ctx = graceful
	}
	switch x.step {
	case adding:
		err := c.add(ctx, x.epochs.byTopic())
		if e, ok := errors.AsType[*Error](err); ok && e.Missing() { // a topic was deleted meanwhile
			for p := range x.epochs {
				x.epochs[p] = noEpoch
			}
			x.step = confirming
			return false, nil
		}
		if err != nil {
			return false, err
		}
		x.step = ending
	case ending:
		if err := c.end(ctx, "committing", c.Producer(), true); err != nil {
			return false, err
		}
		x.step = confirming
		return !x.again && !c.dropsMarkers.Load(), nil
	case confirming:
		var changed Epochs
		err := c.do(ctx, "confirming the commit", func(b *sarama.Broker) (code sarama.KError, err error) {
			if code, err = c.completed(b); err == nil && code == sarama.ErrNoError {
				changed, code, err = c.changedLeaders(b, x)
			}
			return code, err
		})
		if err != nil || len(changed) == 0 {
			return err == nil, err
		}
		c.o.Logger.Info("committing again, because the broker may have dropped commit markers",
			"topics", changed.topics(), "partitions", len(changed))
		x.step = adding
		x.epochs = changed
		x.again = true
	}
	return false, nil
}

// completed returns CONCURRENT_TRANSACTIONS while the coordinator is still writing the markers of a commit.
func (c *Coordinator) completed(b *sarama.Broker) (sarama.KError, error) {
	s, code, err := c.state(b)
	if s.TransactionState == sarama.TransactionStatePrepareCommit {
		code = sarama.ErrConcurrentTransactions
	}
	return code, err
}

// changedLeaders returns the present epochs of the partitions whose leader has changed, without those that were
// deleted. It returns LEADER_NOT_AVAILABLE until all have a leader.
func (c *Coordinator) changedLeaders(b *sarama.Broker, x *commit) (Epochs, sarama.KError, error) {
	if len(x.epochs) == 0 {
		return nil, sarama.ErrNoError, nil
	}
	topics := x.epochs.topics()
	meta, err := b.GetMetadata(sarama.NewMetadataRequest(c.o.Conn.Version, topics))
	if err != nil {
		return nil, 0, err
	}
	if len(meta.Topics) != len(topics) {
		return nil, 0, sarama.ErrIncompleteResponse
	}
	changed := Epochs{}
	var leaderless []Partition
	for _, t := range meta.Topics {
		if t.Err != sarama.ErrNoError && t.Err != sarama.ErrUnknownTopicOrPartition {
			return nil, t.Err, nil
		}
		for _, m := range t.Partitions {
			p := Partition{t.Name, m.ID}
			switch before, ours := x.epochs[p]; {
			case !ours:
			case m.Leader < 0:
				leaderless, x.epochs[p] = append(leaderless, p), noEpoch
			case m.LeaderEpoch != before:
				changed[p] = m.LeaderEpoch
			}
		}
	}
	if x.unsettled != nil && len(changed)+len(leaderless) > 0 {
		x.unsettled(slices.Collect(maps.Keys(changed)), leaderless)
	}
	if len(leaderless) > 0 {
		return nil, sarama.ErrLeaderNotAvailable, nil
	}
	return changed, sarama.ErrNoError, nil
}

// learnVersions notes what the coordinator's broker can do, and whether it has the defect.
func (c *Coordinator) learnVersions(l *conn.Link) error {
	resp, err := l.Broker.ApiVersions(&sarama.ApiVersionsRequest{
		Version: 3, ClientSoftwareName: "outbox-relay", ClientSoftwareVersion: "1",
	})
	if err != nil {
		return err
	}
	c.describes = c.o.Conn.Version.IsAtLeast(sarama.V3_0_0_0) && slices.ContainsFunc(resp.ApiKeys,
		func(k sarama.ApiVersionsResponseKey) bool { return k.ApiKey == describeTransactionsKey })
	for _, f := range resp.SupportedFeatures {
		if f.Name == "metadata.version" && f.MaxVersion >= firstDroppingLevel {
			c.dropsMarkers.Store(true)
		}
	}
	return nil
}
