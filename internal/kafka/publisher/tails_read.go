package publisher

import (
	"context"
	"sync"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
)

// This file sends the requests of the tailChecker. A failed request only leaves the ends of some partitions unknown.

const unknownEnd = -1

// tail is the end of one partition.
type tail struct {
	partitionID

	leader   string // the leader's address
	epoch    int32
	ackedEnd int64 // the offset after the last record that was acknowledged before the request
	end      int64 // the high watermark, or unknownEnd
}

// askOnce sends a request on a connection of its own. It reports whether there was a response.
func (p *Publisher) askOnce(ctx context.Context, addr string, ask func(*sarama.Broker) error) bool {
	ctx, cancel := context.WithTimeout(ctx, tailsTimeout)
	defer cancel()

	l, err := conn.Dial(ctx, &p.opts.conn, addr, tailsTimeout, nil)
	if err == nil {
		defer l.Close()
		err = l.Redact(ask(l.Broker))
	}
	if err != nil {
		p.opts.Logger.Debug("cannot read the ends of partitions", "broker", addr, "err", err)
	}
	return err == nil
}

// metadataFrom returns the metadata of some topics from the first broker that has any. It is empty if none does.
func (p *Publisher) metadataFrom(ctx context.Context, addrs, topics []string) *sarama.MetadataResponse {
	var resp *sarama.MetadataResponse
	ask := func(b *sarama.Broker) (err error) {
		resp, err = b.GetMetadata(sarama.NewMetadataRequest(p.opts.version, topics))
		return err
	}

	for _, addr := range addrs {
		if len(topics) > 0 && p.askOnce(ctx, addr, ask) && len(resp.Brokers) > 0 {
			return resp
		}
	}
	return new(sarama.MetadataResponse)
}

// readTails returns the ends of the partitions that have an acknowledged offset and a leader, with one request to each
// leader. It adds the leader epochs of meta to epochs.
func (p *Publisher) readTails(ctx context.Context, meta *sarama.MetadataResponse, epochs leaderEpochs) (all []*tail) {
	cluster, written := p.opts.Cluster.ID(), &p.opts.Cluster.Topics
	addrs := map[int32]string{}
	for _, b := range meta.Brokers {
		addrs[b.ID()] = b.Addr()
	}

	byLeader := map[string][]*tail{}
	for _, m := range meta.Topics {
		if written.Replaced(cluster, m.Name, idOf(m)) { // the survey reports a re-created topic
			continue
		}
		for _, part := range m.Partitions {
			t := &tail{
				partitionID: partitionID{m.Name, idOf(m), part.ID}, leader: addrs[part.Leader], epoch: part.LeaderEpoch,
				ackedEnd: written.Bound(cluster, conn.KeyOf(m.Name, part.ID)), end: unknownEnd,
			}
			epochs.raise(t.partitionID, t.epoch)

			stale := t.topicID != "" && t.epoch < epochs[t.partitionID]
			switch {
			case t.ackedEnd == 0:
			case stale: // the end stays unknown, and the next attempt may find the new leader
				t.epoch = epochs[t.partitionID]
				all = append(all, t)
			case t.leader != "":
				all = append(all, t)
				byLeader[t.leader] = append(byLeader[t.leader], t)
			}
		}
	}

	var requests sync.WaitGroup
	for leader, led := range byLeader {
		requests.Go(func() {
			p.askOnce(ctx, leader, func(b *sarama.Broker) error { return listEnds(b, p.opts.version, led) })
		})
	}
	requests.Wait()
	return all
}

// listEnds sets the ends of a leader's partitions. sarama cannot send the expected leader epoch, so listEnds checks the
// epoch in the response instead.
func listEnds(leader *sarama.Broker, version sarama.KafkaVersion, led []*tail) error {
	const firstWithEpoch = 4
	req := sarama.NewOffsetRequest(version)
	req.IsolationLevel = sarama.ReadUncommitted // read_committed would stop at an open transaction
	for _, t := range led {
		req.AddBlock(t.topic, t.index, sarama.OffsetNewest, 1)
	}
	resp, err := leader.GetAvailableOffsets(req)
	if err != nil {
		return err
	}

	for _, t := range led {
		block := resp.GetBlock(t.topic, t.index)
		if block == nil || block.Err != sarama.ErrNoError || block.Offset < 0 {
			continue
		}
		deposed := req.Version >= firstWithEpoch && block.LeaderEpoch >= 0 && block.LeaderEpoch < t.epoch
		if !deposed {
			t.end = block.Offset
		}
	}
	return nil
}
