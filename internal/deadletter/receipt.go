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

// receipt stands for the dead letters of one partition that Kafka has acknowledged, or that were discarded. Offsets
// only suggest which those are, because other messages can take them. The digests must give the same sum.
type receipt struct {
	From int64  `json:"from"` // the offset of the first
	Sum  digest `json:"sum"`  // the XOR of their digests; 0 if there are none
	// The published dead letters before this offset have finished their rows, and prove nothing about later rows.
	Spent int64 `json:"spent,omitempty"`
}

func (r *receipt) add(offset int64, d digest) {
	if r.Sum == 0 || offset < r.From {
		r.From = offset
	}
	r.Sum ^= d
}

// check compares a receipt with the items of a partition, of which some are claimed to be its own. It returns their
// digests, or clears the receipt if they do not fit. altered is set if retention does not explain that.
func (r *receipt) check(items []item, claimed func(item) bool) (proved []digest, altered bool) {
	if r.Sum == 0 {
		return nil, false
	}

	var sum digest
	for _, it := range items {
		if it.offset >= r.From && claimed(it) {
			proved = append(proved, it.digest)
			sum ^= it.digest
		}
	}
	if sum == r.Sum {
		return proved, false
	}

	altered = len(items) > 0 && items[0].offset <= r.From
	*r = receipt{}
	return nil, altered
}

// checkReceipts finds the dead letters that earlier runs have published, and drops the receipts that do not fit.
func (q *Queue) checkReceipts() {
	for partition, p := range q.progress.places {
		items := q.items[partition]
		proved, otherRedriven := p.Published.check(items, func(it item) bool { return p.stateOf(it) == Redriven })
		_, otherDiscarded := p.Discarded.check(items, func(it item) bool { return p.stateOf(it).Discarded() })

		for _, d := range proved {
			q.acked[d] = AckedEarlier
		}
		if otherRedriven {
			p.Ahead = nil // other messages may have these offsets now
		}
		if otherRedriven || otherDiscarded {
			q.altered = append(q.altered, partition)
		}
		q.progress.places[partition] = p
	}
}

// ProofOf returns the evidence that a dead letter's record was published, and whether a row has used that up.
func (q *Queue) ProofOf(message kafka.Letter) (_ Ack, spent bool) {
	return q.acked[digestOf(message)], message.Offset < q.progress.places[message.Partition].Published.Spent
}

// Spend stores that the redriven dead letters of a partition, up to and including one, have been matched to their rows.
func (q *Queue) Spend(last Location) error {
	p := q.progress.places[last.Partition]
	p.Published.Spent = min(last.Offset+1, p.offset) // one may wait there
	q.progress.places[last.Partition] = p

	next, err := q.placeWith(last.Partition, nil, maxNote)
	if err != nil {
		return err
	}
	return q.store(last.Partition, next)
}

// Warnings names the partitions in which the states of the dead letters may be wrong.
func (q *Queue) Warnings() (warnings []string) {
	for _, p := range slices.Sorted(slices.Values(q.altered)) {
		warnings = append(warnings, fmt.Sprintf("partition %d of topic %s does not fit what redrive has stored: "+
			"an older release or another tool moved the offset of group %s, or Kafka truncated or compacted the "+
			`topic; "dead-letter list --all" may show dead letters as published or discarded that are not; `+
			"look for their records in their topics, and insert the missing rows again",
			p, q.progress.o.Topic, Group(q.progress.o.Relay)))
	}
	return warnings
}
