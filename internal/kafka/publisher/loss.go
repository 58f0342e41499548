package publisher

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/problem/loss"
)

// Kafka can lose records after it has acknowledged them, as in an unclean leader election or when a topic is deleted
// and created again. If nobody noticed, the cleanup would go on to delete their rows. This file compares offsets, topic
// ids and the cluster id with the earlier ones, and reports a possible loss through Hooks.Lost.
//
// For example, a batch of 3 records was acknowledged at offset 100, so the partition's next batch must be at 103 or
// later. If that batch is acknowledged at offset 90, the log was truncated in between.

// recentMetadata is the age up to which a topic's metadata is trusted when a partition's first batch lands at offset 0.
// With older metadata, the topic may have been re-created since.
const recentMetadata = time.Second

const wentBack = "its end went back from offset %d to %d"

// queueLossLocked schedules a call of Hooks.Lost for when the lock is released. The caller must drop the evidence,
// such as an offset, only afterwards. Until Lost has returned, checkpoints keep the old ids and offsets, so that each
// checkpoint has either the evidence or the loss.
func (p *Publisher) queueLossLocked(l loss.Loss) {
	p.opts.Cluster.Topics.Freeze() // unlockAndReportLosses calls Thaw
	p.losses = append(p.losses, l)
}

// unlockAndReportLosses is the part of unlockAndTakePoisons for the rare case that there are losses to report.
func (p *Publisher) unlockAndReportLosses() []poisonHead {
	losses := p.losses
	p.losses = nil
	poisons := p.unlockAndTakePoisons()
	for _, l := range losses {
		p.opts.Lost(l)
		p.opts.Cluster.Topics.Thaw()
	}
	return poisons
}

// collectLossesLocked queues the possible losses that the checkpoint store or an earlier publisher has found.
func (p *Publisher) collectLossesLocked() {
	if from, to, moved := p.opts.Cluster.TakeMove(); moved {
		p.queueLossLocked(loss.OtherCluster(from, to))
	}
	if p.txn == nil {
		return
	}
	if topics := p.txn.coordinator.TakeLost(); len(topics) > 0 {
		const detail = "a partition lost its leader during a commit, and the commit could not be repeated"
		p.queueLossLocked(loss.Loss{Reason: loss.KafkaMarker, Detail: detail, Topics: topics})
	}
}

// checkCluster ends the publisher if a failed connection shows that its cluster was replaced. Nothing that the
// publisher knows applies to the new cluster, so its caller starts over.
func (c *control) checkCluster(ctx context.Context, err error) {
	p := c.p
	if !errors.As(err, new(*conn.OtherClusterError)) || !slices.Contains(p.opts.Brokers, c.addr) {
		return
	}
	other := conn.Replaced(ctx, &p.opts.conn, p.opts.Brokers, p.addresses()[len(p.opts.Brokers):], controlReadTimeout)
	if other == nil {
		return
	}

	// If the old cluster has the checkpoint, the checkpoint store decides whether the relay may move.
	p.mu.Lock()
	if p.txn == nil && !p.opts.Cluster.Held() {
		p.opts.Cluster.Move(other.Got)
		p.collectLossesLocked()
		p.clusterMoved = true
	}
	p.unlockAndRunCallbacks() // reports the loss while the caller still listens

	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	p.stopWithErrorLocked(&FatalError{Err: fmt.Errorf("every address in kafka.brokers %w", other)})
}

// keepEndsLocked leaves the acknowledged offsets to the next publisher. An outage that loses records often ends this
// publisher too, because its transaction times out, and only the next one can then notice the loss.
func (p *Publisher) keepEndsLocked() {
	for name, t := range p.topics {
		if p.clusterMoved || t.isCheckpoint || !t.acknowledged() {
			continue
		}
		ends := conn.Ends{TopicID: t.id, Offsets: make([]int64, len(t.parts))}
		for i, part := range t.parts {
			if !part.lossReported {
				ends.Offsets[i] = part.nextOffset
			}
		}
		p.opts.Cluster.KeepEnds(name, ends)
	}
}

// takeEndsLocked continues from the offsets of an earlier publisher or process, at a topic's first metadata.
func (p *Publisher) takeEndsLocked(t *topic) {
	ends := p.opts.Cluster.TakeEnds(t.name)
	idChanged := ends.TopicID != "" && t.id != "" && ends.TopicID != t.id
	if idChanged || p.recreatedSinceWritten(t, t.id) {
		p.reportLostTopicLocked(t.name, t.id)
		return
	}

	for i, part := range t.parts {
		part.nextOffset = p.opts.Cluster.Topics.Bound(p.opts.Cluster.ID(), part.key)
		if i < len(ends.Offsets) {
			part.nextOffset = max(part.nextOffset, ends.Offsets[i])
		}
	}
}

// recreatedSinceWritten reports whether the topic had another id when it was written, perhaps by an earlier process.
func (p *Publisher) recreatedSinceWritten(t *topic, id string) bool {
	return p.opts.Cluster.Topics.Replaced(p.opts.Cluster.ID(), t.name, id)
}

// acknowledged reports whether the topic is known to have acknowledged records.
func (t *topic) acknowledged() bool {
	return slices.ContainsFunc(t.parts, func(part *partition) bool { return part.nextOffset > 0 })
}

// reportLostTopicLocked reports that a topic was deleted with its acknowledged records. id is that of the new topic.
// The new topic counts as written at once, because a repair fills it without this publisher.
func (p *Publisher) reportLostTopicLocked(topic, id string) {
	detail := fmt.Sprintf("topic %s was deleted and created again", topic)
	p.queueLossLocked(loss.Loss{Reason: loss.KafkaTruncated, Detail: detail, Topics: []string{topic}})

	cluster := p.opts.Cluster
	cluster.TakeEnds(topic) // the old offsets would show this loss again
	cluster.Topics.Forget(topic)
	cluster.Topics.Wrote(cluster.ID(), topic, id)
}

// noteTruncatedLocked handles a partition that has lost acknowledged records. It reports the loss, unless an earlier
// report covers the partition.
func (p *Publisher) noteTruncatedLocked(part *partition, evidence string) {
	t := part.topic
	part.nextOffset, part.sequenceGap = 0, false
	if t.isCheckpoint { // an older checkpoint causes duplicates, but no loss
		return
	}
	if !part.lossReported {
		p.reportTruncationLocked(t.name, part.index, evidence)
	}
}

// reportTruncationLocked reports a possible loss. A broker that loses records does so in many partitions, so the loss
// is not limited to a topic, and its repair covers all of them. No other partition may report the same loss again after
// that repair.
func (p *Publisher) reportTruncationLocked(topic string, index int32, evidence string) {
	detail := fmt.Sprintf("partition %d of topic %s lost acknowledged records (%s)", index, topic, evidence)
	p.queueLossLocked(loss.Loss{Reason: loss.KafkaTruncated, Detail: detail})

	p.opts.Cluster.Topics.ForgetEnds()
	for _, written := range p.topics {
		for _, other := range written.parts {
			// The offset stays, because it can still show that a batch has reached a re-created topic.
			other.lossReported = true
		}
	}
}

// noteRecreatedLocked handles a topic that was deleted and created again. id is that of the new topic.
func (p *Publisher) noteRecreatedLocked(t *topic, id string) {
	if t.acknowledged() && !t.isCheckpoint {
		p.reportLostTopicLocked(t.name, id)
	}
	for _, part := range t.parts {
		part.nextOffset = 0
	}
	t.limitsStale = true

	switch {
	case t.isCheckpoint:
		p.loseCheckpointTopicLocked(t)
	case p.txn != nil: // the open transaction may have records in the old topic, or in the wrong partitions
		p.failTxnLocked(fmt.Errorf("topic %s was re-created", t.name))
	}
}

// acceptOffsetLocked compares the offset of an acknowledged batch with the end of the batch before it, and reports any
// loss. It returns false if the acknowledgement must not count. offset is negative if the broker reported none.
func (p *Publisher) acceptOffsetLocked(part *partition, b *batch, offset int64) bool {
	movedBack := offset >= 0 && offset < part.nextOffset

	// A sequence gap was harmless only if the resent batch directly follows the acknowledged one. A higher offset proves
	// nothing, because other producers may have written over the lost records.
	if part.sequenceGap && part.nextOffset > 0 && offset != part.nextOffset && !movedBack {
		p.noteTruncatedLocked(part, lacksBatch)
	}
	part.sequenceGap = false
	if offset < 0 {
		return true
	}

	// The partition's first batch has no earlier offset to be compared with. But offset 0 shows that the partition was
	// empty, as it would be if the topic had been re-created since its metadata was read.
	t := part.topic
	suspectZero := offset == 0 && !part.written && p.respondedAt.Sub(t.metaAt) > recentMetadata
	newlyWritten := !part.written || part.nextOffset == 0 || movedBack
	part.written = true
	if movedBack {
		p.noteTruncatedLocked(part, fmt.Sprintf(wentBack, part.nextOffset, offset))
	}
	if movedBack && p.txn != nil {
		p.failTxnLocked(fmt.Errorf("partition %d of topic %s lost records", part.index, t.name))
		return false
	}

	// A batch that was sent by name may have reached a re-created topic with another number of partitions, and so the
	// wrong partition for its keys. It waits for new metadata. If the topic is unchanged, the broker recognizes the resend
	// as a duplicate.
	sentByName := b.topicID == ""
	if sentByName && (movedBack || suspectZero) {
		t.outdatedAt = time.Now()
		p.scheduleRefreshLocked(t, 0)
		return false
	}

	// The topic's id and the offset are stored for the survey, the tailChecker and the next checkpoint.
	if newlyWritten && !t.isCheckpoint {
		p.opts.Cluster.Topics.Wrote(p.opts.Cluster.ID(), t.name, t.id)
	}
	part.nextOffset = offset + int64(b.count)
	part.lossReported = false // no earlier report covers this batch
	p.opts.Cluster.Topics.Reached(part.key, part.nextOffset)
	return true
}
