package deadletter

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"outbox-relay/relay/kafka"
)

const (
	// maxMetadataBytes leaves room for the closing mark within the 4,096 bytes of offset metadata that brokers accept by default.
	maxMetadataBytes = 4080
	// reservedForRedrive is the part of it that End leaves for the progress of a Pass.
	reservedForRedrive = 400
)

// ErrMetadataFull means that Kafka has no room for the states of a partition. It has more once the oldest dead letters end.
var ErrMetadataFull = errors.New("too many dead letters would be resolved while an earlier one is still pending")

// TopicStore is a dead-letter topic with its consumer group. [kafka.Letters] implements it.
type TopicStore interface {
	Read(ctx context.Context, what kafka.Reading, receive func(kafka.Letter) error) error
	Places(ctx context.Context) (map[int32]kafka.Place, error)
	Annotate(partition int32, offset int64, metadata string) error
}

// Queue reads and changes the states of one relay's dead letters in a topic. One goroutine uses it, and only one Queue
// at a time may change them. Its methods block for the Log.
type Queue struct {
	progress   *Progress
	topic      TopicStore
	summaries  map[int32][]entrySummary // by partition, as far as it was read
	endOffsets map[int32]int64          // the offset after that

	acked             map[digest]Ack
	alteredPartitions []int32 // partitions whose receipt does not fit, although none of its dead letters has expired
}

// Open reads the stored state and the topic.
func Open(ctx context.Context, o Options, topic TopicStore) (*Queue, error) {
	offsets, err := topic.Places(ctx)
	if err != nil {
		return nil, err
	}
	progress, err := NewProgress(o, offsets)
	if err != nil {
		return nil, err
	}

	q := &Queue{progress: progress, topic: topic, summaries: map[int32][]entrySummary{}, endOffsets: map[int32]int64{}, acked: map[digest]Ack{}}
	if err := q.List(ctx, func(*Entry) error { return nil }); err != nil {
		return nil, err
	}
	q.verifyChecksums()
	return q, nil
}

// List calls visit for every dead letter that the topic retains, in any state, partition by partition.
func (q *Queue) List(ctx context.Context, visit func(*Entry) error) error {
	return q.Read(ctx, kafka.Reading{All: true}, func(e *Entry, _ kafka.Letter) error { return visit(e) })
}

// Read is like List for a part of the topic, and with the messages.
func (q *Queue) Read(ctx context.Context, what kafka.Reading, visit func(*Entry, kafka.Letter) error) error {
	return q.topic.Read(ctx, what, func(message kafka.Letter) error {
		p := message.Partition
		isNew := message.Offset >= q.endOffsets[p]
		q.endOffsets[p] = max(q.endOffsets[p], message.Offset+1)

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

// Selection names some dead letters.
type Selection struct {
	Locations     []Location
	Unpublishable bool // all without a complete record
}

// Resolve lets dead letters enter Repaired or Discarded, and returns their names, also with an error. Repeating it is
// harmless. If a location holds no dead letter of the relay, or a redriven one, nothing changes.
func (q *Queue) Resolve(ctx context.Context, s Selection, newState State, dryRun bool) (names []string, err error) {
	selected, err := q.selectEntries(ctx, s, newState)
	if err != nil {
		return nil, err
	}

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

// selectEntries returns the selected dead letters that can enter a state, by partition.
func (q *Queue) selectEntries(ctx context.Context, s Selection, newState State) (map[int32][]*Entry, error) {
	unseen := map[Location]bool{}
	for _, l := range s.Locations {
		unseen[l] = true
	}

	selected := map[int32][]*Entry{}
	err := q.List(ctx, func(e *Entry) error {
		byKind := s.Unpublishable && e.Unpublishable != nil
		named := unseen[e.Location] || byKind
		if named && e.State.ExplainsMissingRow() && e.State != newState {
			selected[e.Location.Partition] = append(selected[e.Location.Partition], e)
		}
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

// nextPartitionState returns the place of a partition after some dead letters have ended, with a note of at most room bytes.
func (q *Queue) nextPartitionState(partition int32, resolved map[int64]State, maxBytes int) (partitionState, error) {
	current := q.progress.partitions[partition]
	for _, overflow := range []bool{false, true} {
		next := current.withResolved(resolved, q.summaries[partition], q.endOffsets[partition], overflow)
		if metadata, err := json.Marshal(next); err != nil || len(metadata) <= maxBytes {
			return next, err
		}
	}
	return partitionState{}, fmt.Errorf("in partition %d of topic %s, %w", partition, q.progress.options.Topic, ErrMetadataFull)
}

// commitState commits the place of a partition.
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

// saveProgress stores the new states of some dead letters of a partition, and moves its offset as far as it may go.
func (q *Queue) saveProgress(partition int32, resolved map[int64]State) error {
	next, err := q.nextPartitionState(partition, resolved, maxMetadataBytes)
	if err != nil {
		return err
	}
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
