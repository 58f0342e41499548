package redrive

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"outbox-relay/relay/kafka"
)

// maxNote leaves room for the closing mark within the 4,096 bytes of offset metadata that brokers accept by default.
const maxNote = 4080

// discards are the discarded dead letters of one partition. They are stored as JSON in [kafka.Place.Note].
type discards struct {
	// UnpublishableBefore discards every unpublishable dead letter before this offset, however many there are.
	UnpublishableBefore int64 `json:"unpublishable_before,omitempty"`
	// Offsets are the others.
	Offsets []int64 `json:"discarded,omitempty"`
	// Ahead has, by topic, the offset before which its dead letters are published although the committed offset waits
	// for a missing topic. Releases that ignore it publish them again.
	Ahead map[string]int64 `json:"published_ahead,omitempty"`
	// The receipts are stored with the offset and the discards in one commit.
	Published receipt `json:"published_receipt,omitzero"`
	Discarded receipt `json:"discarded_receipt,omitzero"`
}

func (d discards) contains(e *Entry) bool {
	offset := e.Location.Offset
	return e.Unpublishable != nil && offset < d.UnpublishableBefore || slices.Contains(d.Offsets, offset)
}

func (q *Queue) loadDiscards(ctx context.Context) error {
	places, err := q.topic.Places(ctx)
	if err != nil {
		return err
	}
	return q.parseDiscards(places)
}

func (q *Queue) parseDiscards(places map[int32]kafka.Place) error {
	q.discards = map[int32]discards{}
	for partition, place := range places {
		var d discards
		if err := json.Unmarshal([]byte(cmp.Or(place.Note, "{}")), &d); err != nil {
			return fmt.Errorf("consumer group %s has unreadable metadata for topic %s, partition %d: %w; "+
				"only outbox-relay may use this group", Group(q.o.Relay), q.o.Topic, partition, err)
		}
		q.discards[partition] = d
	}
	return nil
}

// advance commits an offset, with a receipt for the passed messages that Kafka acknowledged.
func (q *Queue) advance(partition int32, offset int64, passed []seenMessage) error {
	d := q.discards[partition]
	if d.Ahead == nil {
		d.Ahead = map[string]int64{}
	}
	acked := slices.DeleteFunc(slices.Clone(passed), func(m seenMessage) bool { return !m.sent })
	for _, m := range acked {
		d.Published.add(m.offset, m.digest)
		d.Ahead[m.topic] = m.offset + 1
	}
	maps.DeleteFunc(d.Ahead, func(_ string, before int64) bool { return before <= offset })
	if err := q.store(partition, offset, d); err != nil {
		return err
	}
	for _, m := range acked {
		q.acked[m.digest] = ackedNow
	}
	return nil
}

// store commits the state of a partition.
func (q *Queue) store(partition int32, offset int64, d discards) error {
	q.discards[partition] = d
	note, err := json.Marshal(d)
	if err != nil {
		return err
	}
	if len(note) > maxNote { // an older release has filled it
		return q.topic.Done(partition, offset)
	}
	return q.topic.Annotate(partition, offset, string(note))
}

// Selection says which dead letters to discard.
type Selection struct {
	Locations     []Location
	Unpublishable bool // all that redrive can never publish
}

// partitionPlan is the state of a partition after a discard. It is rebuilt from the messages that the topic retains, so
// expired ones drop out of it.
type partitionPlan struct {
	discards discards
	note     string
	offset   int64    // to commit
	selected []string // the newly discarded, by name

	pendingAhead         bool // a pending dead letter is at offset
	pendingUnpublishable bool // UnpublishableBefore cannot advance
}

// add takes the partition's next message; e is nil if it is not the relay's dead letter.
func (p *partitionPlan) add(message kafka.Letter, e *Entry) {
	pending := e != nil && e.State == Pending
	p.pendingAhead = p.pendingAhead || pending && !message.Done
	if !p.pendingAhead { // passing a discarded dead letter releases its parked key
		p.offset = message.Offset + 1
	}
	if e != nil && e.State == Discarded {
		p.discards.Discarded.add(message.Offset, digestOf(message))
	}
	switch {
	case e == nil, e.State == Published:
	case pending:
		p.pendingUnpublishable = p.pendingUnpublishable || e.Unpublishable != nil
	case e.Unpublishable != nil && !p.pendingUnpublishable:
		p.discards.UnpublishableBefore = message.Offset + 1
	default:
		p.discards.Offsets = append(p.discards.Offsets, message.Offset)
	}
}

// Discard marks pending dead letters as never to be published, and returns their names, also with an error. Repeating
// it is harmless. If a location holds no dead letter of the relay, or a published one, nothing is discarded.
func (q *Queue) Discard(ctx context.Context, s Selection, dryRun bool) (discarded []string, err error) {
	plans, err := q.plan(ctx, s)
	if err != nil {
		return nil, err
	}
	for _, partition := range slices.Sorted(maps.Keys(plans)) {
		p := plans[partition]
		if !dryRun && len(p.selected) > 0 {
			if err := q.topic.Annotate(partition, p.offset, p.note); err != nil {
				return discarded, err
			}
			q.discards[partition] = p.discards
		}
		discarded = append(discarded, p.selected...)
	}
	return discarded, nil
}

func (q *Queue) plan(ctx context.Context, s Selection) (map[int32]*partitionPlan, error) {
	unseen := map[Location]bool{}
	for _, l := range s.Locations {
		unseen[l] = true
	}
	plans := map[int32]*partitionPlan{}
	err := q.topic.Read(ctx, kafka.Reading{All: true}, func(message kafka.Letter) error {
		p := plans[message.Partition]
		if p == nil {
			p = &partitionPlan{offset: message.Offset}
			plans[message.Partition] = p
		}
		e, _ := q.classify(message)
		if e != nil && e.State != Published {
			if e.State == Pending && (unseen[e.Location] || s.Unpublishable && e.Unpublishable != nil) {
				e.State = Discarded
				p.selected = append(p.selected, e.String())
			}
			delete(unseen, e.Location)
		}
		p.add(message, e)
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, l := range s.Locations {
		if unseen[l] {
			return nil, fmt.Errorf("relay %s has no pending dead letter at %s of topic %s, so nothing was discarded; "+
				`see "outbox-relay dead-letter list"`, q.o.Relay, l, q.o.Topic)
		}
	}
	for partition, p := range plans {
		p.discards.Published = q.discards[partition].Published
		p.discards.Ahead = q.discards[partition].Ahead
		note, err := json.Marshal(p.discards)
		if err != nil {
			return nil, err
		}
		if len(note) > maxNote {
			return nil, fmt.Errorf("cannot remember %d single discards in partition %d of topic %s, so nothing was "+
				"discarded; name fewer, or use --unpublishable", len(p.discards.Offsets), partition, q.o.Topic)
		}
		p.note = string(note)
	}
	return plans, nil
}
