package deadletter

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"outbox-relay/relay/kafka"
)

// Progress is the stored state of one topic's dead letters. Every reader gets its states from here.
type Progress struct {
	options    Options
	partitions map[int32]partitionState
}

// partitionState is the stored state of one partition: the committed offset, and the JSON of [kafka.Place.Note].
type partitionState struct {
	// offset is that before which a complete dead letter is redriven, unless it is discarded. The relay releases a
	// parked key once it is after the key's last dead letter.
	offset int64
	// PublishedAhead has a higher offset for the dead letters of some topics. Releases that ignore it publish them again.
	PublishedAhead map[string]int64 `json:"published_ahead,omitempty"`

	// UnpublishableBefore discards every unpublishable dead letter before this offset, however many there are.
	UnpublishableBefore int64 `json:"unpublishable_before,omitempty"`
	// DiscardedOffsets are the other discarded ones, in order.
	DiscardedOffsets []int64 `json:"discarded,omitempty"`
	// Overflow has, by reason, the discarded ones for which Offsets has no room.
	Overflow map[string]offsetSet `json:"discarded_runs,omitempty"`
	// Repaired says which of the discarded ones are not given up.
	Repaired offsetSet `json:"repaired,omitempty"`

	PublishedChecksum setChecksum `json:"published_receipt,omitzero"`
	DiscardedChecksum setChecksum `json:"discarded_receipt,omitzero"`
}

// NewProgress decodes the result of [kafka.Letters.Places]. Without places, all dead letters wait.
func NewProgress(o Options, stored map[int32]kafka.Place) (*Progress, error) {
	p := &Progress{options: o, partitions: map[int32]partitionState{}}
	for partition, s := range stored {
		decoded := partitionState{offset: s.Offset}
		if err := json.Unmarshal([]byte(cmp.Or(s.Note, "{}")), &decoded); err != nil {
			return nil, fmt.Errorf("consumer group %s has unreadable metadata for topic %s, partition %d: %w; "+
				"only outbox-relay may use this group", Group(o.Relay), o.Topic, partition, err)
		}
		p.partitions[partition] = decoded
	}
	return p, nil
}

// Classify returns the entry of a message, or nil if it is not a dead letter of the relay.
func (p *Progress) Classify(message kafka.Letter) *Entry {
	e := p.options.parseEntry(message)
	if e == nil {
		return nil
	}

	stored := p.partitions[message.Partition]
	e.State = stored.stateOf(summaryOf(e))
	keyCanBeParked := p.options.ParksKeys && e.orderKey != orderKey{}
	e.ParksKey = keyCanBeParked && e.State.IsPending() && message.Offset >= stored.offset
	return e
}

// entrySummary is what the stored state needs to know of a dead letter.
type entrySummary struct {
	offset             int64
	topic, reason      string
	complete, parksKey bool
	digest             digest
}

func summaryOf(e *Entry) entrySummary {
	return entrySummary{
		offset: e.Location.Offset, topic: e.Topic, reason: e.Reason, complete: e.Unpublishable == nil, parksKey: e.ParksKey,
	}
}

func (p *partitionState) stateOf(entry entrySummary) State {
	_, listed := slices.BinarySearch(p.DiscardedOffsets, entry.offset)
	discardedInBulk := !entry.complete && entry.offset < p.UnpublishableBefore
	discarded := listed || discardedInBulk || p.Overflow[entry.reason].contains(entry.offset)

	switch {
	case discarded && p.Repaired.contains(entry.offset):
		return Repaired
	case discarded:
		return Discarded
	case entry.complete && entry.offset < max(p.offset, p.PublishedAhead[entry.topic]):
		return Redriven
	}
	return Pending
}

// withResolved returns the place after some dead letters have entered new states, by offset. It is built from the items that
// the partition retains, so expired ones drop out. end is the offset after its last message.
//
// With overflow, Offsets has only those that an older release would otherwise publish.
func (p *partitionState) withResolved(resolved map[int64]State, entries []entrySummary, end int64, overflow bool) partitionState {
	next := partitionState{offset: end, PublishedAhead: map[string]int64{}, Overflow: map[string]offsetSet{}, PublishedChecksum: p.PublishedChecksum}
	discardedInBulk := true // no unpublishable one has waited so far

	for _, entry := range entries {
		state := cmp.Or(resolved[entry.offset], p.stateOf(entry))
		beforeOffset := entry.offset < next.offset
		overflows := false

		switch {
		case state.IsPending():
			discardedInBulk = discardedInBulk && entry.complete
			if entry.complete || entry.parksKey {
				next.offset = min(next.offset, entry.offset)
			}
		case state == Redriven:
			if !beforeOffset {
				next.PublishedAhead[entry.topic] = entry.offset + 1
			}
		case !entry.complete && discardedInBulk:
			next.UnpublishableBefore = entry.offset + 1
		case overflow && (beforeOffset || !entry.complete):
			overflows = true
		default:
			next.DiscardedOffsets = append(next.DiscardedOffsets, entry.offset)
		}

		if r := next.Overflow[entry.reason].add(entry.offset, overflows); len(r) > 0 {
			next.Overflow[entry.reason] = r
		}
		if state.IsStoredAsDiscard() {
			next.DiscardedChecksum.add(entry.offset, entry.digest)
			next.Repaired = next.Repaired.add(entry.offset, state == Repaired)
		}
		if resolved[entry.offset] == Redriven {
			next.PublishedChecksum.add(entry.offset, entry.digest)
		}
	}

	next.Repaired = next.Repaired.add(end, false)
	for reason, r := range next.Overflow {
		next.Overflow[reason] = r.add(end, false)
	}
	return next
}
