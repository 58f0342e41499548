package deadletter

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"outbox-relay/internal/kafka/publisher"
)

// This file defines how the states of dead letters are stored. A consumer group offers only one committed offset and
// about 4 KB of metadata for each partition. So the offset says how far the dead letters are redriven, and JSON in the
// metadata lists the exceptions. The offset does not affect the state of an unpublishable dead letter, because such a
// dead letter cannot be redriven.
//
// The committed offset has a second use. With park_keys, any pending dead letter can park its key, and the relay reads
// only the committed offset to learn when to release the key.
//
// For example, a partition has complete dead letters at the offsets 0 to 4. With the committed offset 3 and the
// offsets 1 and 4 stored as discarded, 0 and 2 are redriven, 1 and 4 are discarded, and 3 is pending.

// Progress has the stored states of the dead letters in one topic. All code that needs the state of a dead letter gets
// it from Classify.
type Progress struct {
	options    Options
	partitions map[int32]partitionState
}

// partitionState is what the consumer group stores for one partition. The exported fields are the JSON in the metadata
// ([publisher.Place.Note]). In their names, "Published" means redriven.
type partitionState struct {
	// offset is the committed offset. Every complete dead letter before it is redriven, unless it is listed as discarded.
	// The relay releases a parked key once this offset is past the key's last dead letter.
	offset int64
	// PublishedAhead has, for some original topics, a higher offset up to which their dead letters are redriven. This lets
	// other topics continue while one topic's dead letter keeps the committed offset back.
	PublishedAhead map[string]int64 `json:"published_ahead,omitempty"`

	// UnpublishableBefore marks every unpublishable dead letter before this offset as discarded, so that any number of
	// them take constant space.
	UnpublishableBefore int64 `json:"unpublishable_before,omitempty"`
	// DiscardedOffsets lists other discarded dead letters, in ascending order. Only releases up to 0.11.0 write it, and
	// the next save moves its offsets to DiscardedRuns.
	DiscardedOffsets []int64 `json:"discarded,omitempty"`
	// DiscardedRuns has the other discarded dead letters as compact ranges. Its key is the reason for the dead letter. A
	// range applies only to the dead letters with that reason, so other messages between them do not split the range.
	DiscardedRuns map[string]offsetSet `json:"discarded_runs,omitempty"`
	// Repaired says which of the dead letters that the three fields above mark as discarded are in fact repaired.
	Repaired offsetSet `json:"repaired,omitempty"`

	// The checksums of the redriven and of the discarded dead letters show whether the offsets above still refer to the
	// same messages. See checksum.go.
	PublishedChecksum setChecksum `json:"published_receipt,omitzero"`
	DiscardedChecksum setChecksum `json:"discarded_receipt,omitzero"`
}

// NewProgress decodes the committed offsets and their metadata, as returned by [publisher.Letters.Places]. If nothing
// is stored for a partition, all its dead letters are pending.
func NewProgress(o Options, stored map[int32]publisher.Place) (*Progress, error) {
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

// HasDiscards reports whether any dead letter is stored as discarded. A repaired dead letter is stored in that way too.
func (p *Progress) HasDiscards() bool {
	for _, stored := range p.partitions {
		if stored.UnpublishableBefore > 0 || len(stored.DiscardedOffsets) > 0 || len(stored.DiscardedRuns) > 0 {
			return true
		}
	}
	return false
}

// Classify returns the Entry of a message, with its state. It returns nil if the message is not a dead letter of the
// relay.
func (p *Progress) Classify(message publisher.Letter) *Entry {
	e := p.options.parseEntry(message)
	if e == nil {
		return nil
	}

	stored := p.partitions[message.Partition]
	e.State = stored.stateOf(summaryOf(e))

	// A pending dead letter parks its key if a rule has park_keys, and its original topic and key are known (orderKey).
	// However, the relay reads only the committed offset, so a dead letter before that offset no longer parks its key.
	keyCanBeParked := p.options.ParksKeys && e.orderKey != orderKey{}
	e.ParksKey = keyCanBeParked && e.State.IsPending() && message.Offset >= stored.offset
	return e
}

// entrySummary has the fields of an Entry that are needed to decode and encode its state.
type entrySummary struct {
	offset             int64
	topic, reason      string // the original topic, and why the row became a dead letter
	complete, parksKey bool
	digest             digest // the hash of the message, for the checksums; set by Queue.Read
}

func summaryOf(e *Entry) entrySummary {
	return entrySummary{
		offset: e.Location.Offset, topic: e.Topic, reason: e.Reason, complete: e.Unpublishable == nil, parksKey: e.ParksKey,
	}
}

// stateOf returns the stored state of a dead letter. The discards are tested first, because the committed offset also
// moves past discarded dead letters.
func (p *partitionState) stateOf(entry entrySummary) State {
	_, listed := slices.BinarySearch(p.DiscardedOffsets, entry.offset)
	discardedInBulk := !entry.complete && entry.offset < p.UnpublishableBefore
	discarded := listed || discardedInBulk || p.DiscardedRuns[entry.reason].contains(entry.offset)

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

// withResolved returns the state to store after the changes in resolved, which maps offsets to new states. It rebuilds
// the state from entries, the dead letters that the partition retains, so expired dead letters no longer take space.
// entries must be in offset order. end is the offset after the partition's last message.
//
// Each dead letter is stored in the first of these ways that applies:
//  1. A pending one is not listed. It stops the committed offset if it is complete or parks its key, and it stops
//     UnpublishableBefore if it is unpublishable.
//  2. A redriven one is covered by the committed offset or, once that offset has stopped, by PublishedAhead. This
//     relies on the dead letters of one original topic being redriven in order.
//  3. A discarded or repaired one that is unpublishable advances UnpublishableBefore, unless that has stopped.
//  4. Any other discarded or repaired one goes into DiscardedRuns.
func (p *partitionState) withResolved(resolved map[int64]State, entries []entrySummary, end int64) partitionState {
	next := partitionState{
		offset: end, PublishedAhead: map[string]int64{}, DiscardedRuns: map[string]offsetSet{},
		PublishedChecksum: p.PublishedChecksum,
	}
	// Here discardedInBulk describes all the entries so far: no unpublishable one is pending, so UnpublishableBefore can
	// still advance.
	discardedInBulk := true

	for _, entry := range entries {
		// Pending is the zero State, so a dead letter that is not in resolved keeps its stored state. next.offset starts at
		// the end of the partition, so beforeOffset is true until a pending dead letter has stopped the offset.
		state := cmp.Or(resolved[entry.offset], p.stateOf(entry))
		beforeOffset := entry.offset < next.offset
		inRun := false

		switch {
		case state.IsPending():
			discardedInBulk = discardedInBulk && entry.complete
			// The offset must stop here if moving on would mark this dead letter as redriven, or release its key.
			if entry.complete || entry.parksKey {
				next.offset = min(next.offset, entry.offset)
			}
		case state == Redriven:
			// If the committed offset has stopped earlier, only PublishedAhead can record this dead letter as redriven.
			if !beforeOffset {
				next.PublishedAhead[entry.topic] = entry.offset + 1
			}
		// In the remaining cases, the dead letter is discarded or repaired.
		case !entry.complete && discardedInBulk:
			next.UnpublishableBefore = entry.offset + 1
		default:
			inRun = true
		}

		// An offsetSet stores the offsets at which its ranges begin and end, and add(offset, member) appends one whenever
		// member changes. So add is called for the dead letters outside the set too, to end the current range.
		if r := next.DiscardedRuns[entry.reason].add(entry.offset, inRun); len(r) > 0 {
			next.DiscardedRuns[entry.reason] = r
		}
		if state.IsStoredAsDiscard() {
			next.DiscardedChecksum.add(entry.offset, entry.digest)
			next.Repaired = next.Repaired.add(entry.offset, state == Repaired)
		}
		// DiscardedChecksum is rebuilt from entries, but PublishedChecksum is carried over and only extended. It must cover
		// just the records that Kafka has acknowledged, and not every dead letter that the offset has moved past.
		if resolved[entry.offset] == Redriven {
			next.PublishedChecksum.add(entry.offset, entry.digest)
		}
	}

	// Close the open ranges, so that they do not cover dead letters that arrive later.
	next.Repaired = next.Repaired.add(end, false)
	for reason, r := range next.DiscardedRuns {
		next.DiscardedRuns[reason] = r.add(end, false)
	}
	return next
}
