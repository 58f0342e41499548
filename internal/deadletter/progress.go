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
	o      Options
	places map[int32]place
}

// place is the stored state of one partition: the committed offset, and the JSON of [kafka.Place.Note].
type place struct {
	// offset is that before which a complete dead letter is redriven, unless it is discarded. The relay releases a
	// parked key once it is after the key's last dead letter.
	offset int64
	// Ahead has a higher offset for the dead letters of some topics. Releases that ignore it publish them again.
	Ahead map[string]int64 `json:"published_ahead,omitempty"`

	// UnpublishableBefore discards every unpublishable dead letter before this offset, however many there are.
	UnpublishableBefore int64 `json:"unpublishable_before,omitempty"`
	// Offsets are the other discarded ones, in order.
	Offsets []int64 `json:"discarded,omitempty"`
	// Overflow has, by reason, the discarded ones for which Offsets has no room.
	Overflow map[string]runs `json:"discarded_runs,omitempty"`
	// Repaired says which of the discarded ones are not given up.
	Repaired runs `json:"repaired,omitempty"`

	Published receipt `json:"published_receipt,omitzero"`
	Discarded receipt `json:"discarded_receipt,omitzero"`
}

// NewProgress decodes the result of [kafka.Letters.Places]. Without places, all dead letters wait.
func NewProgress(o Options, stored map[int32]kafka.Place) (*Progress, error) {
	p := &Progress{o: o, places: map[int32]place{}}
	for partition, s := range stored {
		decoded := place{offset: s.Offset}
		if err := json.Unmarshal([]byte(cmp.Or(s.Note, "{}")), &decoded); err != nil {
			return nil, fmt.Errorf("consumer group %s has unreadable metadata for topic %s, partition %d: %w; "+
				"only outbox-relay may use this group", Group(o.Relay), o.Topic, partition, err)
		}
		p.places[partition] = decoded
	}
	return p, nil
}

// Classify returns the entry of a message, or nil if it is not a dead letter of the relay.
func (p *Progress) Classify(message kafka.Letter) *Entry {
	e := p.o.entryOf(message)
	if e == nil {
		return nil
	}

	at := p.places[message.Partition]
	e.State = at.stateOf(itemOf(e))
	keyCanBeParked := p.o.ParksKeys && e.order != orderKey{}
	e.Parks = keyCanBeParked && e.State.Waits() && message.Offset >= at.offset
	return e
}

// item is what the stored state needs to know of a dead letter.
type item struct {
	offset          int64
	topic, reason   string
	complete, parks bool
	digest          digest
}

func itemOf(e *Entry) item {
	return item{
		offset: e.Location.Offset, topic: e.Topic, reason: e.Reason, complete: e.Unpublishable == nil, parks: e.Parks,
	}
}

func (p *place) stateOf(it item) State {
	_, listed := slices.BinarySearch(p.Offsets, it.offset)
	inBulk := !it.complete && it.offset < p.UnpublishableBefore
	discarded := listed || inBulk || p.Overflow[it.reason].contains(it.offset)

	switch {
	case discarded && p.Repaired.contains(it.offset):
		return Repaired
	case discarded:
		return GivenUp
	case it.complete && it.offset < max(p.offset, p.Ahead[it.topic]):
		return Redriven
	}
	return Waiting
}

// with returns the place after some dead letters have entered new states, by offset. It is built from the items that
// the partition retains, so expired ones drop out. end is the offset after its last message.
//
// With overflow, Offsets has only those that an older release would otherwise publish.
func (p *place) with(ended map[int64]State, items []item, end int64, overflow bool) place {
	next := place{offset: end, Ahead: map[string]int64{}, Overflow: map[string]runs{}, Published: p.Published}
	inBulk := true // no unpublishable one has waited so far

	for _, it := range items {
		state := cmp.Or(ended[it.offset], p.stateOf(it))
		passed := it.offset < next.offset
		overflows := false

		switch {
		case state.Waits():
			inBulk = inBulk && it.complete
			if it.complete || it.parks {
				next.offset = min(next.offset, it.offset)
			}
		case state == Redriven:
			if !passed {
				next.Ahead[it.topic] = it.offset + 1
			}
		case !it.complete && inBulk:
			next.UnpublishableBefore = it.offset + 1
		case overflow && (passed || !it.complete):
			overflows = true
		default:
			next.Offsets = append(next.Offsets, it.offset)
		}

		if r := next.Overflow[it.reason].add(it.offset, overflows); len(r) > 0 {
			next.Overflow[it.reason] = r
		}
		if state.Discarded() {
			next.Discarded.add(it.offset, it.digest)
			next.Repaired = next.Repaired.add(it.offset, state == Repaired)
		}
		if ended[it.offset] == Redriven {
			next.Published.add(it.offset, it.digest)
		}
	}

	next.Repaired = next.Repaired.add(end, false)
	for reason, r := range next.Overflow {
		next.Overflow[reason] = r.add(end, false)
	}
	return next
}
