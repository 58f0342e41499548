package redrive

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"

	"outbox-relay/relay/kafka"
)

// digest identifies a message by its place and its content. Another message at the same offset has another digest.
type digest uint64

func digestOf(message kafka.Letter) digest {
	rec := message.Record
	text := fmt.Appendf(nil, "%d %d %d %q %s",
		message.Partition, message.Offset, message.Time.UnixMilli(), rec.Key, hashOf(rec.Value))
	for _, h := range rec.Headers {
		text = fmt.Appendf(text, " %q %q", h.Key, h.Value)
	}
	sum := sha256.Sum256(text)
	return digest(binary.BigEndian.Uint64(sum[:]))
}

// ack says when Kafka acknowledged the record of a dead letter. A row is finished on no other evidence.
type ack uint8

const (
	notAcked     ack = iota
	ackedEarlier     // a receipt proves it
	ackedNow         // to this Queue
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

// audit compares a receipt with the messages that the topic has now.
type audit struct {
	receipt  receipt
	digests  []digest
	sum      digest
	retained bool // retention has not reached the receipt's first dead letter
}

func (a *audit) add(message kafka.Letter, claimed bool) {
	if a.receipt.Sum == 0 {
		return
	}
	a.retained = a.retained || message.Offset <= a.receipt.From
	if claimed && message.Offset >= a.receipt.From {
		d := digestOf(message)
		a.digests, a.sum = append(a.digests, d), a.sum^d
	}
}

func (a *audit) fits() bool { return a.sum == a.receipt.Sum }

// checkReceipts finds the dead letters that earlier runs have published, and drops the receipts that do not fit.
func (q *Queue) checkReceipts(ctx context.Context) error {
	published, discarded := map[int32]*audit{}, map[int32]*audit{}
	for p, d := range q.discards {
		published[p], discarded[p] = &audit{receipt: d.Published}, &audit{receipt: d.Discarded}
	}
	err := q.topic.Read(ctx, kafka.Reading{All: true}, func(message kafka.Letter) error {
		if p := message.Partition; published[p] != nil {
			e, _ := q.classify(message)
			published[p].add(message, e != nil && e.State == Published)
			discarded[p].add(message, e != nil && e.State == Discarded)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for p, d := range q.discards {
		if published[p].fits() {
			for _, one := range published[p].digests {
				q.acked[one] = ackedEarlier
			}
		} else {
			d.Published = receipt{}
			d.Ahead = nil // other messages may have these offsets now
		}
		if !discarded[p].fits() {
			d.Discarded = receipt{}
		}
		q.discards[p] = d
		if published[p].retained && !published[p].fits() || discarded[p].retained && !discarded[p].fits() {
			q.altered = append(q.altered, p)
		}
	}
	return nil
}

// spend stores how far the published dead letters have been matched to their rows. It stops at one that has not,
// because the relay may have yet to mark its row as failed.
func (q *Queue) spend(ctx context.Context, all letters, matched map[string]bool) error {
	unspent := map[int32][]letter{}
	for _, equal := range all {
		for _, l := range equal {
			if l.published && !l.spent {
				unspent[l.at.Partition] = append(unspent[l.at.Partition], l)
			}
		}
	}
	places, err := q.topic.Places(ctx)
	if err != nil {
		return err
	}
	for p, own := range unspent {
		slices.SortFunc(own, func(a, b letter) int { return cmp.Compare(a.at.Offset, b.at.Offset) })
		if i := slices.IndexFunc(own, func(l letter) bool { return !matched[l.position] }); i >= 0 {
			own = own[:i]
		}
		if place, ok := places[p]; ok && len(own) > 0 {
			d := q.discards[p]
			d.Published.Spent = min(own[len(own)-1].at.Offset+1, place.Offset) // a pending one may wait there
			if err := q.store(p, place.Offset, d); err != nil {
				return err
			}
		}
	}
	return nil
}

// Warnings names the partitions in which the states of the dead letters may be wrong.
func (q *Queue) Warnings() (warnings []string) {
	for _, p := range slices.Sorted(slices.Values(q.altered)) {
		warnings = append(warnings, fmt.Sprintf("partition %d of topic %s does not fit what redrive has stored: "+
			"an older release or another tool moved the offset of group %s, or Kafka truncated or compacted the "+
			`topic; "dead-letter list --all" may show dead letters as published or discarded that are not; `+
			"look for their records in their topics, and insert the missing rows again",
			p, q.o.Topic, Group(q.o.Relay)))
	}
	return warnings
}
