package deadletter

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"outbox-relay/internal/kafka/publisher"
)

// This file has Queue, through which the dead-letter commands and fix read dead letters and change their states. The
// states of a partition are stored in a consumer group, as one committed offset and a JSON note in that offset's
// metadata (see progress.go).
//
// A commit replaces the whole note. Queue therefore keeps a summary of every dead letter that it has read, and rebuilds
// the note from those summaries for each change. A dead letter without a summary would lose its state, so Open reads
// the whole topic first. Brokers limit the size of the metadata, so a change that does not fit fails with
// ErrMetadataFull.

const (
	// maxMetadataBytes limits the JSON note. Brokers accept 4,096 bytes of offset metadata by default, and the remaining
	// bytes are for the prefix "closing;", which a redrive adds while it is finishing.
	maxMetadataBytes = 4080
	// reservedForRedrive is the number of bytes that Resolve leaves free, so that a later redrive can still store its
	// progress.
	reservedForRedrive = 400
)

// ErrMetadataFull means that the states of a partition do not fit into the offset metadata. Resolving the oldest
// pending dead letters frees space.
var ErrMetadataFull = errors.New("too many dead letters would be resolved while an earlier one is still pending")

// TopicStore gives access to a dead-letter topic and its consumer group. [publisher.Letters] implements it.
type TopicStore interface {
	// Read calls receive for the selected messages, partition by partition and in offset order.
	Read(ctx context.Context, what publisher.Reading, receive func(publisher.Letter) error) error
	// Places returns the committed offset and the note of each partition.
	Places(ctx context.Context) (map[int32]publisher.Place, error)
	// Annotate commits the offset and the note of one partition.
	Annotate(partition int32, offset int64, metadata string) error
}

// Queue reads and changes the states of one relay's dead letters in one topic. It is not safe for concurrent use, and
// its methods block while they call the TopicStore.
//
// Only one Queue at a time may change those states. A Queue loads them once, in Open, and takes no lock, so its next
// commit would overwrite the changes of another Queue.
type Queue struct {
	progress   *Progress // the stored states
	topic      TopicStore
	summaries  map[int32][]entrySummary // by partition, the dead letters that were read so far
	endOffsets map[int32]int64          // by partition, the offset after the last message that was read

	// acked has the dead letters whose records Kafka is known to have acknowledged, by the hash of their message. Open
	// adds those that a stored checksum confirms (AckedEarlier), and saveProgress adds the new ones (AckedNow). A redrive
	// marks or deletes a row only if its dead letter is in acked. The state Redriven is not enough, because the committed
	// offset alone can imply that state.
	acked map[digest]Ack
	// alteredPartitions are the partitions whose stored checksum does not match their dead letters, although Kafka's
	// retention does not explain the difference. See checksum.go.
	alteredPartitions []int32
}

// Open reads the stored states and the whole topic, and verifies that the states still belong to the topic's messages.
// A mismatch is not an error. It is recorded in alteredPartitions, and becomes a warning.
func Open(ctx context.Context, o Options, topic TopicStore) (*Queue, error) {
	offsets, err := topic.Places(ctx)
	if err != nil {
		return nil, err
	}
	progress, err := NewProgress(o, offsets)
	if err != nil {
		return nil, err
	}

	q := &Queue{
		progress: progress, topic: topic,
		summaries: map[int32][]entrySummary{}, endOffsets: map[int32]int64{}, acked: map[digest]Ack{},
	}
	if err := q.List(ctx, func(*Entry) error { return nil }); err != nil {
		return nil, err
	}

	q.verifyChecksums()
	return q, nil
}

// List calls visit for every dead letter that the topic retains, in any state, partition by partition.
func (q *Queue) List(ctx context.Context, visit func(*Entry) error) error {
	return q.Read(ctx, publisher.Reading{All: true}, func(e *Entry, _ publisher.Letter) error { return visit(e) })
}

// Read is like List, but it reads only the part of the topic that what selects, and also passes each message to visit.
// Unless what.All is set, it starts at the redrive offset instead of the oldest message.
//
// Both methods add each dead letter that they see for the first time to q.summaries, and advance q.endOffsets. The
// summaries stay in offset order, because only a message at or after the end offset counts as new.
func (q *Queue) Read(ctx context.Context, what publisher.Reading, visit func(*Entry, publisher.Letter) error) error {
	return q.topic.Read(ctx, what, func(message publisher.Letter) error {
		p := message.Partition
		isNew := message.Offset >= q.endOffsets[p]
		q.endOffsets[p] = max(q.endOffsets[p], message.Offset+1)

		// Classify looks up the stored state. It returns nil if the message is not a dead letter of this relay.
		e := q.progress.Classify(message)
		if e == nil {
			return nil
		}

		if isNew {
			summary := summaryOf(e)
			summary.digest = digestOf(message)
			q.summaries[p] = append(q.summaries[p], summary)
		}
		return visit(e, message)
	})
}

// Selection selects the dead letters for Resolve.
type Selection struct {
	Locations     []Location
	Unpublishable bool // also selects every dead letter that does not contain a complete record
}

// Resolve changes the selected dead letters to newState, which must be Repaired or Discarded. It publishes nothing, and
// is safe to repeat. It returns a description of each dead letter that it has changed, even together with an error.
// With dryRun, it returns the same descriptions but stores nothing.
//
// Resolve fails and changes nothing if a selected location has no dead letter of the relay or has a redriven one, or if
// a note would not fit. The partitions are committed one by one, so a failed commit can leave some of them changed. The
// error texts speak of discarding, because fix, the only caller that passes Repaired, ignores the error.
func (q *Queue) Resolve(ctx context.Context, s Selection, newState State, dryRun bool) (names []string, err error) {
	selected, err := q.selectEntries(ctx, s, newState)
	if err != nil {
		return nil, err
	}

	// Build the states of all partitions before committing any, so that nothing changes if one does not fit.
	next := map[int32]partitionState{}
	for partition, entries := range selected {
		resolved := map[int64]State{}
		for _, e := range entries {
			resolved[e.Location.Offset] = newState
		}
		if next[partition], err = q.nextPartitionState(partition, resolved, maxMetadataBytes-reservedForRedrive); err != nil {
			return nil, fmt.Errorf("%w, so nothing was discarded; discard fewer at a time, or start with the oldest", err)
		}
	}

	for _, partition := range slices.Sorted(maps.Keys(selected)) {
		if !dryRun {
			if err := q.commitState(partition, next[partition]); err != nil {
				return names, err
			}
		}
		for _, e := range selected[partition] {
			names = append(names, e.String())
		}
	}
	return names, nil
}

// selectEntries returns, by partition, the selected dead letters that can change to newState. Those are the pending and
// the discarded ones, unless they are in newState already.
func (q *Queue) selectEntries(ctx context.Context, s Selection, newState State) (map[int32][]*Entry, error) {
	// unseen has the selected locations at which no dead letter has been found yet.
	unseen := map[Location]bool{}
	for _, l := range s.Locations {
		unseen[l] = true
	}

	selected := map[int32][]*Entry{}
	err := q.List(ctx, func(e *Entry) error {
		byKind := s.Unpublishable && e.Unpublishable != nil
		named := unseen[e.Location] || byKind
		// ExplainsMissingRow is true for Pending and Discarded, the two states that are not final.
		if named && e.State.ExplainsMissingRow() && e.State != newState {
			selected[e.Location.Partition] = append(selected[e.Location.Partition], e)
		}
		// A redriven dead letter stays in unseen, so that selecting it by its location is an error.
		if e.State != Redriven {
			delete(unseen, e.Location)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	for _, l := range s.Locations {
		if o := &q.progress.options; unseen[l] {
			return nil, fmt.Errorf("relay %s has no pending dead letter at %s of topic %s, so nothing was discarded; "+
				`see "outbox-relay dead-letter list"`, o.Relay, l, o.Topic)
		}
	}
	return selected, nil
}

// nextPartitionState returns the state to store for a partition after the changes in resolved, which maps offsets to
// new states. The result has both the offset and the note, and nothing is stored yet.
// If the note would exceed maxBytes, the error is ErrMetadataFull.
func (q *Queue) nextPartitionState(partition int32, resolved map[int64]State, maxBytes int) (partitionState, error) {
	current := q.progress.partitions[partition]
	next := current.withResolved(resolved, q.summaries[partition], q.endOffsets[partition])
	if metadata, err := json.Marshal(next); err != nil || len(metadata) <= maxBytes {
		return next, err
	}

	return partitionState{}, fmt.Errorf("in partition %d of topic %s, %w",
		partition, q.progress.options.Topic, ErrMetadataFull)
}

// commitState commits a partition's state to Kafka and, if that succeeds, updates the Queue's own copy.
func (q *Queue) commitState(partition int32, next partitionState) error {
	metadata, err := json.Marshal(next)
	if err == nil {
		err = q.topic.Annotate(partition, next.offset, string(metadata))
	}
	if err == nil {
		q.progress.partitions[partition] = next
	}
	return err
}

// saveProgress stores the new states of some dead letters of a partition, and advances the committed offset as far as
// the pending dead letters allow. It commits nothing if there is no new state and the offset would not advance.
//
// A redrive calls saveProgress after each batch. It may pass the state Redriven only for acknowledged records.
func (q *Queue) saveProgress(partition int32, resolved map[int64]State) error {
	next, err := q.nextPartitionState(partition, resolved, maxMetadataBytes)
	if err != nil {
		return err
	}

	// The stored offset is negative if the group has committed nothing yet, which is equivalent to 0.
	if len(resolved) == 0 && next.offset <= max(q.progress.partitions[partition].offset, 0) {
		return nil
	}
	if err := q.commitState(partition, next); err != nil {
		return err
	}

	for _, summary := range q.summaries[partition] {
		if resolved[summary.offset] == Redriven {
			q.acked[summary.digest] = AckedNow
		}
	}
	return nil
}
