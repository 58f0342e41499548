package deadletter

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"

	"outbox-relay/relay/kafka"
)

// digest identifies a message by its place and its content. Another message at the same offset has another digest.
type digest uint64

func digestOf(message kafka.Letter) digest {
	rec := message.Record
	text := fmt.Appendf(nil, "%d %d %d %q %s",
		message.Partition, message.Offset, message.Time.UnixMilli(), rec.Key, HashOf(rec.Value))
	for _, h := range rec.Headers {
		text = fmt.Appendf(text, " %q %q", h.Key, h.Value)
	}
	sum := sha256.Sum256(text)
	return digest(binary.BigEndian.Uint64(sum[:]))
}

// HashOf is like the header dead-letter-sha256.
func HashOf(value []byte) string {
	if value == nil {
		return ""
	}
	sum := sha256.Sum256(value)
	return hex.EncodeToString(sum[:])
}

// Ack says when Kafka acknowledged the record of a dead letter. A row is marked or deleted on no other evidence.
type Ack uint8

const (
	NotAcked     Ack = iota
	AckedEarlier     // a receipt proves it
	AckedNow         // to this Queue
)

// setChecksum stands for the dead letters of one partition that Kafka has acknowledged, or that were discarded. Offsets
// only suggest which those are, because other messages can take them. The digests must give the same sum.
type setChecksum struct {
	From int64  `json:"from"` // the offset of the first
	Sum  digest `json:"sum"`  // the XOR of their digests; 0 if there are none
	// The published dead letters before this offset have finished their rows, and prove nothing about later rows.
	MatchedBefore int64 `json:"spent,omitempty"`
}

func (c *setChecksum) add(offset int64, d digest) {
	if c.Sum == 0 || offset < c.From {
		c.From = offset
	}
	c.Sum ^= d
}

// verify compares a receipt with the items of a partition, of which some are claimed to be its own. It returns their
// digests, or clears the receipt if they do not fit. altered is set if retention does not explain that.
func (c *setChecksum) verify(entries []entrySummary, isMember func(entrySummary) bool) (verified []digest, altered bool) {
	if c.Sum == 0 {
		return nil, false
	}

	var sum digest
	for _, entry := range entries {
		if entry.offset >= c.From && isMember(entry) {
			verified = append(verified, entry.digest)
			sum ^= entry.digest
		}
	}
	if sum == c.Sum {
		return verified, false
	}

	altered = len(entries) > 0 && entries[0].offset <= c.From
	*c = setChecksum{}
	return nil, altered
}

// verifyChecksums finds the dead letters that earlier runs have published, and drops the receipts that do not fit.
func (q *Queue) verifyChecksums() {
	for partition, p := range q.progress.partitions {
		entries := q.summaries[partition]
		verified, redrivenAltered := p.PublishedChecksum.verify(entries, func(entry entrySummary) bool { return p.stateOf(entry) == Redriven })
		_, discardedAltered := p.DiscardedChecksum.verify(entries, func(entry entrySummary) bool { return p.stateOf(entry).IsStoredAsDiscard() })

		for _, d := range verified {
			q.acked[d] = AckedEarlier
		}
		if redrivenAltered {
			p.PublishedAhead = nil // other messages may have these offsets now
		}
		if redrivenAltered || discardedAltered {
			q.alteredPartitions = append(q.alteredPartitions, partition)
		}
		q.progress.partitions[partition] = p
	}
}

// AckStatus returns the evidence that a dead letter's record was published, and whether a row has used that up.
func (q *Queue) AckStatus(message kafka.Letter) (_ Ack, alreadyMatched bool) {
	return q.acked[digestOf(message)], message.Offset < q.progress.partitions[message.Partition].PublishedChecksum.MatchedBefore
}

// StoreMatchedThrough stores that the redriven dead letters of a partition, up to and including one, have been matched to their rows.
func (q *Queue) StoreMatchedThrough(last Location) error {
	p := q.progress.partitions[last.Partition]
	p.PublishedChecksum.MatchedBefore = min(last.Offset+1, p.offset) // one may wait there
	q.progress.partitions[last.Partition] = p

	next, err := q.nextPartitionState(last.Partition, nil, maxMetadataBytes)
	if err != nil {
		return err
	}
	return q.commitState(last.Partition, next)
}

// Warnings names the partitions in which the states of the dead letters may be wrong.
func (q *Queue) Warnings() (warnings []string) {
	for _, p := range slices.Sorted(slices.Values(q.alteredPartitions)) {
		warnings = append(warnings, fmt.Sprintf("partition %d of topic %s does not fit what redrive has stored: "+
			"an older release or another tool moved the offset of group %s, or Kafka truncated or compacted the "+
			`topic; "dead-letter list --all" may show dead letters as published or discarded that are not; `+
			"look for their records in their topics, and insert the missing rows again",
			p, q.progress.options.Topic, Group(q.progress.options.Relay)))
	}
	return warnings
}
