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
	// maxNote leaves room for the closing mark within the 4,096 bytes of offset metadata that brokers accept by default.
	maxNote = 4080
	// roomToPublish is the part of it that End leaves for the progress of a Pass.
	roomToPublish = 400
)

// ErrFull means that Kafka has no room for the states of a partition. It has more once the oldest dead letters end.
var ErrFull = errors.New("too many dead letters would be resolved while an earlier one is still pending")

// Log is a dead-letter topic with its consumer group. [kafka.Letters] implements it.
type Log interface {
	Read(ctx context.Context, what kafka.Reading, receive func(kafka.Letter) error) error
	Places(ctx context.Context) (map[int32]kafka.Place, error)
	Annotate(partition int32, offset int64, note string) error
}

// Queue reads and changes the states of one relay's dead letters in a topic. One goroutine uses it, and only one Queue
// at a time may change them. Its methods block for the Log.
type Queue struct {
	progress *Progress
	log      Log
	items    map[int32][]item // by partition, as far as it was read
	ends     map[int32]int64  // the offset after that

	acked   map[digest]Ack
	altered []int32 // partitions whose receipt does not fit, although none of its dead letters has expired
}

// Open reads the stored state and the topic.
func Open(ctx context.Context, o Options, log Log) (*Queue, error) {
	places, err := log.Places(ctx)
	if err != nil {
		return nil, err
	}
	progress, err := NewProgress(o, places)
	if err != nil {
		return nil, err
	}

	q := &Queue{progress: progress, log: log, items: map[int32][]item{}, ends: map[int32]int64{}, acked: map[digest]Ack{}}
	if err := q.List(ctx, func(*Entry) error { return nil }); err != nil {
		return nil, err
	}
	q.checkReceipts()
	return q, nil
}

// List calls visit for every dead letter that the topic retains, in any state, partition by partition.
func (q *Queue) List(ctx context.Context, visit func(*Entry) error) error {
	return q.Read(ctx, kafka.Reading{All: true}, func(e *Entry, _ kafka.Letter) error { return visit(e) })
}

// Read is like List for a part of the topic, and with the messages.
func (q *Queue) Read(ctx context.Context, what kafka.Reading, visit func(*Entry, kafka.Letter) error) error {
	return q.log.Read(ctx, what, func(message kafka.Letter) error {
		p := message.Partition
		isNew := message.Offset >= q.ends[p]
		q.ends[p] = max(q.ends[p], message.Offset+1)

		e := q.progress.Classify(message)
		if e == nil {
			return nil
		}
		if isNew {
			it := itemOf(e)
			it.digest = digestOf(message)
			q.items[p] = append(q.items[p], it)
		}
		return visit(e, message)
	})
}

// Selection names some dead letters.
type Selection struct {
	Locations     []Location
	Unpublishable bool // all without a complete record
}

// End lets dead letters enter Repaired or GivenUp, and returns their names, also with an error. Repeating it is
// harmless. If a location holds no dead letter of the relay, or a redriven one, nothing changes.
func (q *Queue) End(ctx context.Context, s Selection, as State, dryRun bool) (names []string, err error) {
	selected, err := q.choose(ctx, s, as)
	if err != nil {
		return nil, err
	}

	next := map[int32]place{}
	for partition, entries := range selected {
		ended := map[int64]State{}
		for _, e := range entries {
			ended[e.Location.Offset] = as
		}
		if next[partition], err = q.placeWith(partition, ended, maxNote-roomToPublish); err != nil {
			return nil, fmt.Errorf("%w, so nothing was discarded; discard fewer at a time, or start with the oldest", err)
		}
	}

	for _, partition := range slices.Sorted(maps.Keys(selected)) {
		if !dryRun {
			if err := q.store(partition, next[partition]); err != nil {
				return names, err
			}
		}
		for _, e := range selected[partition] {
			names = append(names, e.String())
		}
	}
	return names, nil
}

// choose returns the selected dead letters that can enter a state, by partition.
func (q *Queue) choose(ctx context.Context, s Selection, as State) (map[int32][]*Entry, error) {
	unseen := map[Location]bool{}
	for _, l := range s.Locations {
		unseen[l] = true
	}

	selected := map[int32][]*Entry{}
	err := q.List(ctx, func(e *Entry) error {
		byKind := s.Unpublishable && e.Unpublishable != nil
		named := unseen[e.Location] || byKind
		if named && e.State.ExcusesRow() && e.State != as {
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
		if o := &q.progress.o; unseen[l] {
			return nil, fmt.Errorf("relay %s has no pending dead letter at %s of topic %s, so nothing was discarded; "+
				`see "outbox-relay dead-letter list"`, o.Relay, l, o.Topic)
		}
	}
	return selected, nil
}

// placeWith returns the place of a partition after some dead letters have ended, with a note of at most room bytes.
func (q *Queue) placeWith(partition int32, ended map[int64]State, room int) (place, error) {
	now := q.progress.places[partition]
	for _, overflow := range []bool{false, true} {
		next := now.with(ended, q.items[partition], q.ends[partition], overflow)
		if note, err := json.Marshal(next); err != nil || len(note) <= room {
			return next, err
		}
	}
	return place{}, fmt.Errorf("in partition %d of topic %s, %w", partition, q.progress.o.Topic, ErrFull)
}

// store commits the place of a partition.
func (q *Queue) store(partition int32, next place) error {
	note, err := json.Marshal(next)
	if err == nil {
		err = q.log.Annotate(partition, next.offset, string(note))
	}
	if err == nil {
		q.progress.places[partition] = next
	}
	return err
}

// save stores the new states of some dead letters of a partition, and moves its offset as far as it may go.
func (q *Queue) save(partition int32, ended map[int64]State) error {
	next, err := q.placeWith(partition, ended, maxNote)
	if err != nil {
		return err
	}
	if len(ended) == 0 && next.offset <= max(q.progress.places[partition].offset, 0) {
		return nil
	}
	if err := q.store(partition, next); err != nil {
		return err
	}

	for _, it := range q.items[partition] {
		if ended[it.offset] == Redriven {
			q.acked[it.digest] = AckedNow
		}
	}
	return nil
}
