package publisher

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
)

// This file applies metadata: which brokers exist, which partitions a topic has, and which broker leads each partition.
//
// Metadata cannot simply be copied. It may come from a broker that lags. It may also describe a topic that was deleted
// and created again under the same name. That topic has lost its acknowledged records. If it has another number of
// partitions, the waiting records are also queued in the wrong partitions for their keys.

// updateNodeLocked records a broker's address. If it has changed, the connections to the old one are closed.
func (p *Publisher) updateNodeLocked(id int32, addr string) {
	n := p.nodes[id]
	if n == nil {
		n = &node{id: id, addr: addr}
		p.nodes[id] = n
	}
	if n.addr != addr {
		n.addr = addr
		n.closeConnections()
	}
}

// closeConnections closes the node's connections.
func (n *node) closeConnections() {
	for _, s := range n.senders {
		if s == nil {
			continue
		}
		if s.link != nil {
			s.link.Cut()
		}
		if s.dialing != nil {
			s.dialing.Cut()
		}
	}
}

// forgetNodeLocked drops a broker that metadata does not list any more. Its connections are closed, because another
// server may be given its address.
func (p *Publisher) forgetNodeLocked(n *node) {
	delete(p.nodes, n.id)
	n.closeConnections()
	for _, s := range n.senders {
		if s != nil {
			s.retired = true
			s.notify()
		}
	}

	for _, t := range p.topics {
		for _, part := range t.parts {
			if part.leader == n.id {
				part.leader = unknownLeader
				p.assignSenderLocked(part)
				p.scheduleRefreshLocked(t, 0)
			}
		}
	}
}

// assignSenderLocked moves a partition to its leader's sender. A head in flight to another broker stays there until the
// response arrives or the connection is closed.
func (p *Publisher) assignSenderLocked(part *partition) {
	var s *sender
	if n := p.nodes[part.leader]; n != nil && part.leader != unknownLeader {
		s = p.senderOfLocked(n, part.awaitsReplicas)
	}
	if s == part.sender {
		return
	}

	part.sender = s
	part.scheduled = false // an entry in the old sender's list does not count
	p.advanceLocked(part)
}

// followLeaderHintLocked follows a broker's hint about the new leader without waiting for metadata (KIP-951).
func (p *Publisher) followLeaderHintLocked(
	part *partition, result *sarama.ProduceResponseBlock, resp *sarama.ProduceResponse,
) {
	hint := result.CurrentLeader
	if hint == nil || hint.LeaderID < 0 || hint.LeaderEpoch <= part.leaderEpoch {
		return
	}

	for _, e := range resp.NodeEndpoints {
		if e.NodeID == hint.LeaderID {
			p.updateNodeLocked(e.NodeID, hostPort(e.Host, e.Port))
		}
	}
	if p.nodes[hint.LeaderID] == nil {
		return // without the leader's address, the partition waits for metadata
	}
	part.leader, part.leaderEpoch = hint.LeaderID, hint.LeaderEpoch
	p.assignSenderLocked(part)
}

func hostPort(host string, port int32) string { return net.JoinHostPort(host, strconv.Itoa(int(port))) }

// applyMetadata applies a metadata response.
func (p *Publisher) applyMetadata(resp *sarama.MetadataResponse, now time.Time) {
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()

	named := make(map[int32]bool, len(resp.Brokers))
	for _, b := range resp.Brokers {
		p.updateNodeLocked(b.ID(), b.Addr())
		named[b.ID()] = true
	}
	for id, n := range p.nodes {
		if !named[id] {
			p.forgetNodeLocked(n)
		}
	}

	p.brokers = max(p.brokers, len(resp.Brokers))
	for _, m := range resp.Topics {
		// Metadata lists only the running brokers, but the replicas of a partition include those that are down.
		if len(m.Partitions) > 0 {
			p.brokers = max(p.brokers, len(m.Partitions[0].Replicas))
		}
		if t := p.topics[m.Name]; t != nil {
			p.applyTopicMetadataLocked(t, m, now)
		}
	}
}

// isHidden reports whether a topic does not exist, or not for this user.
func isHidden(m *sarama.TopicMetadata) bool {
	return m.Err == sarama.ErrUnknownTopicOrPartition || m.Err == sarama.ErrTopicAuthorizationFailed
}

// idOf returns "" if the broker reports no topic ids.
func idOf(m *sarama.TopicMetadata) string {
	if m.Uuid == (sarama.Uuid{}) {
		return ""
	}
	return string(m.Uuid[:])
}

// applyTopicMetadataLocked applies the metadata of one topic: its errors, its id, its partitions and their leaders. It
// also schedules the topic's next refresh.
func (p *Publisher) applyTopicMetadataLocked(t *topic, m *sarama.TopicMetadata, now time.Time) {
	// An operator may delete an obsolete topic, which is no stall while no record waits for it. If another record does
	// come, the broker rejects that record. The rejection causes another refresh, which then stalls the topic.
	if isHidden(m) && t.idle() {
		p.scheduleRefreshLocked(t, refreshIdle)
		return
	}

	switch m.Err {
	case sarama.ErrNoError, sarama.ErrLeaderNotAvailable, sarama.ErrReplicaNotAvailable:
	case sarama.ErrUnknownTopicOrPartition:
		if t.isCheckpoint {
			p.loseCheckpointTopicLocked(t)
		}
		p.noteAbsentLocked(t, now)
		if t.stall != StallCreation && !t.beingCreated(now) { // a failed creation is more specific
			p.stallTopicLocked(t, StallMissing, nil, now)
		}
		t.limitsStale = true // the topic may return with other settings
		p.clearLeadersLocked(t)
		p.retryRefreshLocked(t)
		return
	case sarama.ErrTopicAuthorizationFailed:
		p.stallTopicLocked(t, StallNotAuthorized, m.Err, now)
		p.retryRefreshLocked(t)
		return
	default:
		p.stallTopicLocked(t, StallConfiguration, m.Err, now)
		p.retryRefreshLocked(t)
		return
	}
	if len(m.Partitions) == 0 {
		p.retryRefreshLocked(t)
		return
	}

	// A topic neither loses partitions nor gets its old id back, so such metadata comes from a broker that lags.
	id := idOf(m)
	hasFormerID := id != "" && id == t.formerID
	lostPartitions := id != "" && id == t.id && len(m.Partitions) < len(t.parts)
	if hasFormerID || lostPartitions {
		p.scheduleRefreshLocked(t, retryMax)
		return
	}

	// A new id shows that the topic was re-created. The loss of its acknowledged records is reported at once, whereas its
	// waiting records may have to wait for a later refresh before they can be redistributed.
	first := len(t.parts) == 0
	recreated := t.id != "" && id != "" && t.id != id
	if recreated {
		p.noteRecreatedLocked(t, id)
		// noteRecreatedLocked knows only of acknowledged offsets. The checkpoint may show that an earlier process wrote to
		// the topic.
		if p.recreatedSinceWritten(t, id) {
			p.reportLostTopicLocked(t.name, id)
		}
	}

	t.metaAt = now
	t.absent = false
	if !p.resizeLocked(t, id, int32(len(m.Partitions)), recreated) {
		// Stop sending, so that the requests in flight end and the next refresh can redistribute the records.
		t.outdatedAt = now
		p.scheduleRefreshLocked(t, 0)
		return
	}

	// The new id is adopted only now, so that after the return above, the next refresh finds the topic re-created again.
	if recreated {
		t.formerID = t.id
	}
	t.id = id
	if first {
		p.takeEndsLocked(t)
	}

	leaderless := false
	for _, pm := range m.Partitions {
		if pm.ID < 0 || int(pm.ID) >= len(t.parts) {
			continue // a new partition that is not adopted yet
		}
		part := t.parts[pm.ID]
		// Leader epochs start again in a re-created topic. Otherwise a lower epoch usually means stale metadata.
		olderEpoch := pm.LeaderEpoch >= 0 && pm.LeaderEpoch < part.leaderEpoch
		if !recreated && olderEpoch && part.trustsLeader(now) {
			continue
		}

		leaderChanged := part.leader != pm.Leader
		part.leader, part.leaderEpoch = pm.Leader, pm.LeaderEpoch
		if pm.Leader < 0 || p.nodes[pm.Leader] == nil {
			part.leader = unknownLeader
			leaderless = true
			if part.waitedTooLong(now) {
				p.stallPartitionLocked(part, StallNoLeader, now)
			}
		} else if part.stall == StallNoLeader && leaderChanged { // with the same leader, wait for an acknowledgement
			part.stall = ""
		}
		p.assignSenderLocked(part)
	}

	if t.stall != "" {
		p.endTopicStallLocked(t)
	}
	// Sending stopped at outdatedAt, because the topic may have been re-created. Metadata that was requested before that
	// time may still describe the old topic, so only a later request lets sending resume.
	if !t.outdatedAt.IsZero() && t.askedAt.After(t.outdatedAt) {
		t.outdatedAt = time.Time{}
		for _, part := range t.parts {
			p.advanceLocked(part)
		}
	}

	if leaderless {
		p.retryRefreshLocked(t)
		return
	}
	t.failures = 0
	if t.refreshAt.IsZero() { // no refresh was requested meanwhile
		t.refreshAt = now.Add(refreshEvery)
	}
}

// trustsLeader reports whether metadata with a lower leader epoch should be ignored as stale. Epochs restart when a
// topic is re-created, which brokers without topic ids do not reveal, so a leader is trusted only while it delivers.
// Following stale metadata costs one rejected request.
func (part *partition) trustsLeader(now time.Time) bool {
	return part.leader != unknownLeader && !part.waitedTooLong(now)
}

// loseCheckpointTopicLocked ends the transaction, so that the next session's store creates or validates the topic.
func (p *Publisher) loseCheckpointTopicLocked(t *topic) {
	p.failTxnLocked(fmt.Errorf("checkpoint topic %s was deleted", t.name))
}

// resizeLocked applies a topic's partition count, n. It returns false if the waiting records have to be redistributed,
// and that cannot be done yet.
func (p *Publisher) resizeLocked(t *topic, id string, n int32, recreated bool) bool {
	halted := slices.ContainsFunc(t.parts, func(part *partition) bool { return part.halted != nil })
	have := int32(len(t.parts))
	// A topic never loses partitions, so a lower count reveals a re-created topic even on brokers without topic ids.
	recreatedWithOtherCount := n < have || (recreated && n != have)

	switch {
	case have == 0:
		p.addPartitionsLocked(t, n)
	case recreatedWithOtherCount && !halted: // a halt is final, so the records of a halted partition must not move
		return p.redistributeLocked(t, id, n)
	case n > have:
		// routeLocked adopts the new partitions once the old ones are empty.
		if t.grownTo != n {
			p.opts.Logger.Info("topic has more partitions", "topic", t.name, "from", have, "to", n)
		}
		t.grownTo = n
		p.routeLocked(t)
	default:
		// With an unchanged count, each key keeps its partition, so the records stay even if the topic was re-created.
		t.grownTo = 0
	}
	return true
}

// addPartitionsLocked adds partitions until the topic has n.
func (p *Publisher) addPartitionsLocked(t *topic, n int32) {
	for i := int32(len(t.parts)); i < n; i++ {
		t.parts = append(t.parts, &partition{
			topic: t, index: i, key: conn.KeyOf(t.name, i), leader: unknownLeader, leaderEpoch: -1, producerID: noProducer,
		})
	}
	if t.grownTo > 0 {
		p.scheduleRefreshLocked(t, 0) // to learn their leaders
	}
}

// clearLeadersLocked detaches the partitions of a missing topic from their senders.
func (p *Publisher) clearLeadersLocked(t *topic) {
	for _, part := range t.parts {
		part.leader, part.leaderEpoch = unknownLeader, -1
		p.assignSenderLocked(part)
	}
}

// redistributeLocked assigns the waiting records of a re-created topic to its n partitions, in the order in which they
// were published. It returns false while a request is in flight, and in a transaction, which is aborted instead.
func (p *Publisher) redistributeLocked(t *topic, id string, n int32) bool {
	if slices.ContainsFunc(t.parts, func(part *partition) bool { return part.inFlight != nil }) {
		return false
	}

	// Without topic ids, the re-creation has not been noted yet. If it has, this call reports no second loss, because the
	// first call has cleared the acknowledged offsets.
	p.noteRecreatedLocked(t, id)
	if p.txn != nil {
		return false
	}

	p.opts.Logger.Warn("topic was re-created with another number of partitions",
		"topic", t.name, "from", len(t.parts), "to", n)
	for _, part := range t.parts {
		for _, b := range part.queue {
			t.routed -= b.count // not simply 0: acknowledge may still subtract batches that have left the queue
			t.unblock(b)
		}
	}
	t.unrouted = append(p.takeBackLocked(t), t.unrouted...)

	t.grownTo = 0
	t.parts = t.parts[:min(int(n), len(t.parts))]
	for _, part := range t.parts {
		// Batches with the current sequence numbers may have reached the new topic.
		p.newEpochLocked(part, keepProducerID)
	}
	p.producerID = noProducer // partitions added later must not reuse sequence numbers either
	p.control.notify()

	p.addPartitionsLocked(t, n)
	p.routeLocked(t)
	return true
}

// takeBackLocked empties a topic's partitions and returns their records in the order in which they were published.
func (p *Publisher) takeBackLocked(t *topic) []*batch {
	var cursors []*cursor
	var old []*batch
	for _, part := range t.parts {
		if len(part.queue) > 0 {
			cursors = append(cursors, newCursor(part.queue))
			old = append(old, part.queue...)
		}
		part.queue, part.unsentBytes, part.due = nil, 0, false
	}

	// Each partition is in order, so merging them by the caller's sequence numbers restores the order of the topic.
	var out []*batch
	for {
		var first *cursor
		for _, c := range cursors {
			if c.current != nil && (first == nil || c.current.seq() < first.current.seq()) {
				first = c
			}
		}
		if first == nil {
			break
		}

		// A record that is poison for any topic keeps its own batch and its error. The others are checked again.
		e := first.current
		if refused := first.batches[0]; refused.alwaysPoison {
			out = append(out, &batch{openedAt: time.Now(), sealed: true, alwaysPoison: true, poison: refused.poison})
		} else if n := len(out); n == 0 || out[n-1].sealed || out[n-1].size > maxGrownChunk {
			out = append(out, &batch{openedAt: time.Now()})
		}
		out[len(out)-1].addCopy(&p.chunks, e)
		first.next()
	}

	for _, b := range old {
		b.release(&p.chunks)
	}
	return out
}
