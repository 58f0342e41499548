package kafka

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/support/backoff"
	"outbox-relay/router"
)

// Parking keeps the order of keys that have dead letters. Until a key's dead letters are redriven, its later records go
// to Options.Judge with [ReasonParked], and their dead letters follow the earlier ones.
//
// The parked keys are those of the dead letters after the offset that [Letters.Done] stored. There is no other state,
// so parking survives a restart.
type Parking struct {
	// Topic returns a rule's dead-letter topic, or "" if the rule does not park keys. Its result for a rule must not
	// change.
	Topic func(rule int32) string
	// Topics are all that Topic returns. They are read at the start, before any record of a rule that parks is sent.
	Topics []string
	// Group is the consumer group that stores the redrive offsets.
	Group string
	// Of returns a dead letter's original topic, or false if the dead letter is not this relay's.
	Of func(letter *router.Record) (topic string, ok bool)
	// Retryable returns the position of a dead letter if its row can be read again under that position, and whether the
	// dead letter itself can be published. Such a row is not parked behind its own dead letter. It may be nil.
	Retryable func(letter *router.Record) (position string, publishable bool)
	// Limit bounds the parked keys. A dead letter for one more key halts its partition with [ErrParkedKeys].
	Limit int
}

// ErrParkedKeys is the cause of a halt at Parking.Limit.
var ErrParkedKeys = errors.New("too many parked keys")

const (
	// parkedPoll is how often the redrive offsets are read while keys are parked.
	parkedPoll = 250 * time.Millisecond
	// parkedPollWaiting replaces parkedPoll while records wait for those offsets.
	parkedPollWaiting = 50 * time.Millisecond
	// closingLimit is how long the records of parked keys wait while a finishing redrive makes no progress.
	closingLimit = time.Second
)

// parkKey is the first half of the SHA-256 of a dead-letter topic, an original topic and a key.
type parkKey [16]byte

// parked is a key with dead letters that have not been redriven.
type parked struct {
	letters  string         // the dead-letter topic
	inFlight int            // unacknowledged dead letters
	last     []letterOffset // the last acknowledged dead letter in each partition that has one
	retries  retries
}

// letterOffset locates a dead letter in its topic.
type letterOffset struct {
	partition int32
	offset    int64
}

// topicPartition is a partition of a dead-letter topic.
type topicPartition struct {
	topic     string
	partition int32
}

// closing is the state of a partition whose redrive is finishing.
type closing struct {
	offset int64
	until  time.Time
}

// parking implements Parking. The Publisher's lock guards it, except for letters, which its goroutine owns.
type parking struct {
	o       *Parking
	p       *Publisher
	keys    map[parkKey]*parked
	loaded  bool
	closing map[topicPartition]closing
	waiting []*partition // on hold, because their heads may have records of parked keys
	buf     []byte       // scratch space for keyOf

	letters map[string]*Letters
}

func newParking(p *Publisher) *parking {
	return &parking{
		o: p.o.Parking, p: p, keys: map[parkKey]*parked{},
		closing: map[topicPartition]closing{}, letters: map[string]*Letters{},
	}
}

func (k *parking) keyOf(letters, topic string, key []byte) parkKey {
	k.buf = append(append(append(append(append(k.buf[:0], letters...), 0), topic...), 0), key...)
	sum := sha256.Sum256(k.buf)
	if cap(k.buf) > maxChunk {
		k.buf = nil
	}
	return parkKey(sum[:16])
}

// keyOfLetter returns the key that a dead letter parks, or false if it parks none.
func (k *parking) keyOfLetter(letter *router.Record) (parkKey, bool) {
	if letter.OrderingKey() == nil {
		return parkKey{}, false
	}
	topic, ok := k.o.Of(letter)
	// Nothing but dead letters goes to such a topic, so there is nothing to park.
	if !ok || topic == letter.Topic || router.CheckTopic([]byte(topic)) != nil {
		return parkKey{}, false
	}
	return k.keyOf(letter.Topic, topic, letter.OrderingKey()), true
}

// parks reports whether an entry can be parked: it has a key, its rule parks keys, and it is neither a dead letter nor
// another replacement.
func (p *Publisher) parks(t *topic, e entry) bool {
	letters := p.origins[e.origin()].letters
	return letters != "" && letters != t.name && !e.isReplacement() && e.orderingKey() != nil
}

// divertParked looks for records of parked keys in a partition's head before its first send. It returns true if the
// head must not be sent now, because such records were moved in front of it as poison or the partition is on hold.
// Nothing of the partition is in flight, so no record overtakes an earlier one of its key.
func (p *Publisher) divertParked(part *partition) bool {
	k, b := p.parking, part.queue[0]
	if k == nil || b.numbered || b.unknown || k.loaded && len(k.keys) == 0 {
		return false
	}
	if !k.loaded && p.txn != nil && slices.Contains(k.o.Topics, part.topic.name) {
		k.hold(part) // load would wait for the open transaction that holds this dead letter
		return true
	}
	var found []int
	i := -1
	for e := range b.entries() {
		i++
		if !p.parks(part.topic, e) {
			continue
		}
		if !k.loaded {
			k.hold(part)
			return true
		}
		one := k.keys[k.keyOf(p.origins[e.origin()].letters, part.topic.name, e.orderingKey())]
		if one == nil || one.retries.admit(e) {
			continue
		}
		if k.isClosing(one) {
			k.hold(part)
			return true
		}
		found = append(found, i)
	}
	if len(found) == 0 {
		return false
	}
	p.setAside(part, found)
	p.kick(part)
	return true
}

// setAside moves the head's records at the given indexes into a poison batch in front of it.
func (p *Publisher) setAside(part *partition, found []int) {
	b := part.queue[0]
	if len(found) == b.count {
		b.sealed = true
		b.parked = true
		b.poison = &PoisonError{}
		return
	}
	aside := &batch{openedAt: b.openedAt, txnNum: b.txnNum, sealed: true, parked: true, poison: &PoisonError{}}
	rest := &batch{openedAt: b.openedAt, txnNum: b.txnNum, sealed: b.sealed}
	i := 0
	for e := range b.entries() {
		to := rest
		if len(found) > 0 && found[0] == i {
			to, found = aside, found[1:]
		}
		copy(to.add(&p.chunks, len(e), e.body(), e.millis()), e)
		i++
	}
	part.pending += aside.size + rest.size - b.size
	b.release(&p.chunks)
	part.replaceHead([]*batch{aside, rest})
}

// hold pauses a partition until the redrive offsets are next read.
func (k *parking) hold(part *partition) {
	if !part.onHold {
		part.onHold = true
		k.waiting = append(k.waiting, part)
	}
}

// resume kicks the partitions on hold.
func (k *parking) resume() {
	waiting := k.waiting
	k.waiting = nil
	for _, part := range waiting {
		part.onHold = false
		k.p.kick(part)
	}
}

// isClosing reports whether a redrive of the key's dead letters is finishing.
func (k *parking) isClosing(one *parked) bool {
	for _, s := range one.last {
		if c, ok := k.closing[topicPartition{one.letters, s.partition}]; ok && time.Now().Before(c.until) {
			return true
		}
	}
	return false
}

// full returns an error if a dead letter would park more keys than the limit.
func (k *parking) full(letter *router.Record) error {
	if len(k.keys) < k.o.Limit {
		return nil
	}
	id, ok := k.keyOfLetter(letter)
	if !ok || k.keys[id] != nil {
		return nil
	}
	return fmt.Errorf("%w: %d are parked already", ErrParkedKeys, len(k.keys))
}

// sent counts a dead letter as in flight (n = 1) or withdrawn (n = -1).
func (k *parking) sent(letter *router.Record, n int) {
	id, ok := k.keyOfLetter(letter)
	if !ok {
		return
	}
	one := k.keys[id]
	if one == nil {
		one = &parked{letters: letter.Topic}
		k.keys[id] = one
	}
	one.inFlight += n
	if one.inFlight == 0 && len(one.last) == 0 {
		delete(k.keys, id)
	}
}

// acked records the offset of an acknowledged dead letter.
func (k *parking) acked(letter *router.Record, s letterOffset) {
	id, ok := k.keyOfLetter(letter)
	if !ok || k.keys[id] == nil {
		return
	}
	k.keys[id].inFlight--
	k.keys[id].at(s)
	k.keys[id].retries.add(k.o, letter)
}

func (one *parked) at(s letterOffset) {
	for i := range one.last {
		if one.last[i].partition == s.partition {
			one.last[i].offset = max(one.last[i].offset, s.offset)
			return
		}
	}
	one.last = append(one.last, s)
}

// ackedLetters records the offsets of the dead letters in an acknowledged batch.
func (p *Publisher) ackedLetters(part *partition, b *batch) {
	i := int64(-1)
	for e := range b.entries() {
		i++
		o := p.origins[e.origin()]
		if !e.isReplacement() || o.letters != part.topic.name {
			continue
		}
		s := letterOffset{part.index, b.offset + i}
		if b.offset < 0 { // a duplicate without an offset: the key stays parked until a restart reads the topic
			s.offset = 1<<63 - 1
		}
		p.parking.acked(e.record(part.topic.name, o), s)
	}
}

// run loads the parked keys and then polls the redrive offsets until ctx ends.
func (k *parking) run(ctx context.Context) {
	defer k.close()
	failures := 0
	for {
		wait, err := k.step(ctx)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			k.close()
			if failures == 0 {
				k.p.o.Logger.Warn("dead letters cannot be read; keys stay parked", "err", err)
			}
			k.p.mu.Lock()
			k.p.failed(err)
			k.p.mu.Unlock()
			failures++
			wait = backoff.Delay(failures, retrySlowMin, retrySlowMax)
		} else {
			failures = 0
		}
		if backoff.Sleep(ctx, wait) != nil {
			return
		}
	}
}

// step loads or polls once and returns the delay until the next step.
func (k *parking) step(ctx context.Context) (time.Duration, error) {
	k.p.mu.Lock()
	loaded, keys := k.loaded, len(k.keys)
	k.p.mu.Unlock()
	var err error
	switch {
	case !loaded:
		err = k.load(ctx)
	case keys > 0:
		err = k.poll(ctx)
	}
	if err != nil {
		return 0, err
	}
	k.p.mu.Lock()
	defer k.p.unlock()
	k.resume()
	if len(k.waiting) > 0 {
		return parkedPollWaiting, nil
	}
	return parkedPoll, nil
}

// open returns the reader of a dead-letter topic, connecting if needed. The topic need not exist.
func (k *parking) open(ctx context.Context, topic string) (*Letters, error) {
	if l := k.letters[topic]; l != nil {
		return l, nil
	}
	l, err := OpenLetters(ctx, k.p.o.Options, topic, k.o.Group)
	if err == nil {
		k.letters[topic] = l
	}
	return l, err
}

func (k *parking) close() {
	for topic, l := range k.letters {
		delete(k.letters, topic)
		go l.Close() //nolint:errcheck // ends with its connections, which may take seconds
	}
}

// load finds the parked keys by reading the dead letters that have not been redriven.
func (k *parking) load(ctx context.Context) error {
	keys := map[parkKey]*parked{}
	for _, topic := range k.o.Topics {
		l, err := k.open(ctx, topic)
		if err != nil {
			return err
		}
		err = l.Read(ctx, Reading{Whole: true}, func(x Letter) error {
			k.p.mu.Lock()
			id, ok := k.keyOfLetter(x.Record)
			k.p.mu.Unlock()
			if !ok {
				return nil
			}
			if keys[id] == nil {
				if len(keys) >= k.o.Limit {
					return ErrParkedKeys
				}
				keys[id] = &parked{letters: topic}
			}
			keys[id].at(letterOffset{x.Partition, x.Offset})
			keys[id].retries.add(k.o, x.Record)
			return nil
		})
		switch {
		case errors.Is(err, sarama.ErrUnknownTopicOrPartition): // not created yet
		case errors.Is(err, ErrParkedKeys):
			k.p.o.Poisoned(&PoisonError{
				Reason: ReasonParked, Topic: topic, Partition: router.AnyPartition,
				Err: fmt.Errorf("%w: the topic has dead letters for more than %d keys", ErrParkedKeys, k.o.Limit),
			})
			<-ctx.Done()
			return ctx.Err()
		case err != nil:
			return err
		}
	}
	k.p.mu.Lock()
	defer k.p.mu.Unlock()
	for id, one := range keys {
		if have := k.keys[id]; have != nil { // a dead letter was sent meanwhile
			for _, s := range one.last {
				have.at(s)
			}
			have.retries = one.retries
		} else {
			k.keys[id] = one
		}
	}
	k.loaded = true
	return nil
}

// poll reads the redrive offsets and releases the keys that have no dead letters left.
func (k *parking) poll(ctx context.Context) error {
	done := map[topicPartition]Place{}
	for _, topic := range k.o.Topics {
		l, err := k.open(ctx, topic)
		if err != nil {
			return err
		}
		places, err := l.Places(ctx)
		if err != nil && !errors.Is(err, sarama.ErrUnknownTopicOrPartition) {
			return err
		}
		for partition, place := range places {
			done[topicPartition{topic, partition}] = place
		}
	}
	k.p.mu.Lock()
	defer k.p.unlock()
	now := time.Now()
	for at, place := range done {
		switch c, known := k.closing[at]; {
		case !place.Closing:
			delete(k.closing, at)
		case !known || c.offset != place.Offset:
			k.closing[at] = closing{place.Offset, now.Add(closingLimit)}
		}
	}
	for id, one := range k.keys {
		left := slices.ContainsFunc(one.last, func(s letterOffset) bool {
			return done[topicPartition{one.letters, s.partition}].Offset <= s.offset
		})
		if one.inFlight == 0 && !left {
			delete(k.keys, id)
		}
	}
	return nil
}
