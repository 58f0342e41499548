package deadletter

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"

	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/support/stable"
)

// This file checks that the stored states still belong to the messages in the dead-letter topic. Offsets can mislead:
// another tool can move the group's offset, and after a truncation Kafka gives old offsets to new messages. A dead
// letter could then appear to be redriven although it was never published, and redrive would delete its outbox row.
//
// So each partitionState also has two checksums: one of the redriven dead letters and one of the discarded dead
// letters. Open verifies both, and package redrive asks AckStatus before it marks or deletes a row.

// digest is a hash of a message's partition, offset and content. A different message at the same offset has a different
// digest.
type digest uint64

func digestOf(message publisher.Letter) digest {
	rec := message.Record
	text := fmt.Appendf(nil, "%d %d %d %s %s",
		message.Partition, message.Offset, message.Time.UnixMilli(), stable.Quote(rec.Key), HashOf(rec.Value))
	for _, h := range rec.Headers {
		text = fmt.Appendf(text, " %s %s", stable.Quote(h.Key), stable.Quote(h.Value))
	}

	sum := sha256.Sum256(text)
	return digest(binary.BigEndian.Uint64(sum[:]))
}

// HashOf returns the SHA-256 of a value as the relay writes it in the header dead-letter-sha256: in hexadecimal, or ""
// for a null value.
func HashOf(value []byte) string {
	if value == nil {
		return ""
	}
	sum := sha256.Sum256(value)
	return hex.EncodeToString(sum[:])
}

// Ack says whether Kafka has acknowledged the redriven record of a dead letter, and when. Redrive marks or deletes a
// row only after such an acknowledgement, and never because of the committed offset alone.
type Ack uint8

const (
	NotAcked     Ack = iota // no acknowledgement is known
	AckedEarlier            // in an earlier run, as the stored checksum confirms
	AckedNow                // while this Queue was open
)

// setChecksum is the checksum of a set of dead letters in one partition: either the redriven or the discarded ones. The
// stored offsets say which dead letters should be in the set, and the checksum confirms that the messages at those
// offsets are still the same.
type setChecksum struct {
	From int64  `json:"from"` // the lowest offset in the set
	Sum  digest `json:"sum"`  // the XOR of the members' digests; 0 for an empty set
	// MatchedBefore is used only for the redriven set. The rows of the redriven dead letters before this offset are
	// already marked or deleted. Those dead letters must not be matched to a later row with the same content.
	MatchedBefore int64 `json:"spent,omitempty"`
}

func (c *setChecksum) add(offset int64, d digest) {
	if c.Sum == 0 || offset < c.From {
		c.From = offset
	}
	c.Sum ^= d
}

// verify recomputes the checksum from entries, which are the dead letters that the partition retains, in offset order.
// isMember reports whether the stored offsets put an entry in the set.
//
// If the checksum matches, verify returns the digests of the members. Otherwise it resets c. A mismatch is expected
// once Kafka's retention has deleted the oldest member, so altered is set only if the partition still goes back to
// c.From.
func (c *setChecksum) verify(
	entries []entrySummary, isMember func(entrySummary) bool,
) (verified []digest, altered bool) {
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

// verifyChecksums verifies both checksums of each partition. It records the redriven dead letters that are confirmed as
// AckedEarlier, and remembers the altered partitions for Warnings.
func (q *Queue) verifyChecksums() {
	for partition, p := range q.progress.partitions {
		// entries are the partition's dead letters as Open has just read them, and stateOf decodes their stored states. The
		// discarded set also includes the repaired dead letters, which are stored as discarded.
		entries := q.summaries[partition]
		verified, redrivenAltered := p.PublishedChecksum.verify(entries,
			func(entry entrySummary) bool { return p.stateOf(entry) == Redriven })
		_, discardedAltered := p.DiscardedChecksum.verify(entries,
			func(entry entrySummary) bool { return p.stateOf(entry).IsStoredAsDiscard() })

		for _, d := range verified {
			q.acked[d] = AckedEarlier
		}

		if redrivenAltered {
			// PublishedAhead marks dead letters after the committed offset as redriven. Other messages may have those
			// offsets by now, so they become pending again.
			p.PublishedAhead = nil
		}
		if redrivenAltered || discardedAltered {
			q.alteredPartitions = append(q.alteredPartitions, partition)
		}
		q.progress.partitions[partition] = p
	}
}

// AckStatus returns whether Kafka has acknowledged the redriven record of a dead letter. alreadyMatched is set if the
// dead letter's row has already been marked or deleted, as recorded by StoreMatchedThrough.
func (q *Queue) AckStatus(message publisher.Letter) (_ Ack, alreadyMatched bool) {
	return q.acked[digestOf(message)],
		message.Offset < q.progress.partitions[message.Partition].PublishedChecksum.MatchedBefore
}

// StoreMatchedThrough stores that the rows of a partition's redriven dead letters, up to and including last, have been
// marked or deleted.
func (q *Queue) StoreMatchedThrough(last Location) error {
	p := q.progress.partitions[last.Partition]
	// Stop at the committed offset, because the dead letter there may be pending and must still be matched later.
	p.PublishedChecksum.MatchedBefore = min(last.Offset+1, p.offset)
	q.progress.partitions[last.Partition] = p

	// No dead letter changes its state, so the map of changes is nil.
	next, err := q.nextPartitionState(last.Partition, nil, maxMetadataBytes)
	if err != nil {
		return err
	}
	return q.commitState(last.Partition, next)
}

// Warnings returns a warning for each partition whose stored states may be wrong because a checksum did not match.
func (q *Queue) Warnings() (warnings []string) {
	for _, p := range slices.Sorted(slices.Values(q.alteredPartitions)) {
		warnings = append(warnings, fmt.Sprintf("partition %d of topic %s does not fit what redrive has stored: "+
			"another tool moved the offset of group %s, or Kafka truncated or compacted the "+
			`topic; "dead-letter list --all" may show dead letters as published or discarded that are not; `+
			"look for their records in their topics, and insert the missing rows again",
			p, q.progress.options.Topic, Group(q.progress.options.Relay)))
	}
	return warnings
}
