package publisher

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/poison"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/router"
)

// Parking keeps the order of keys that have dead letters. Until a key's dead letters are redriven, its later records go
// to Hooks.Judge with [poison.ReasonParked], and their dead letters follow the earlier ones.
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
	// closingTimeout is how long the records of parked keys wait while a finishing redrive makes no progress.
	closingTimeout = time.Second
)

// keyHash identifies a parked key. It is the first half of the SHA-256 of the dead-letter topic, the original topic and
// the key, so a long key takes no more memory than a short one.
type keyHash [16]byte

// parkedKey is a key with dead letters that have not been redriven.
type parkedKey struct {
	letterTopic string
	inFlight    int            // unacknowledged dead letters
	last        []letterOffset // the last acknowledged dead letter in each partition that has one
	retries     retryRows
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

// closingRedrive is the state of a dead-letter partition whose redrive is finishing; see [Letters.Closing].
type closingRedrive struct {
	offset int64     // the redrive offset at the last poll
	until  time.Time // records of parked keys wait until then, unless the offset advances
}

// parking implements [Parking]. Its goroutine, run, loads the parked keys and releases them after a redrive.
type parking struct {
	opts *Parking
	p    *Publisher

	// Publisher.mu guards this group.
	keys    map[keyHash]*parkedKey
	loaded  bool // keys includes the dead letters from before the start
	closing map[topicPartition]closingRedrive
	paused  []*partition // the partitions whose heads may have records of parked keys
	buf     []byte       // scratch space for keyOfLocked

	// Only run uses the readers, of which each dead-letter topic has one.
	readers map[string]*Letters
}

func newParking(p *Publisher) *parking {
	return &parking{
		opts: p.opts.Parking, p: p, keys: map[keyHash]*parkedKey{},
		closing: map[topicPartition]closingRedrive{}, readers: map[string]*Letters{},
	}
}

func (k *parking) keyOfLocked(letters, topic string, key []byte) keyHash {
	k.buf = append(append(append(append(append(k.buf[:0], letters...), 0), topic...), 0), key...)
	sum := sha256.Sum256(k.buf)
	// One huge key must not keep its memory.
	if cap(k.buf) > maxGrownChunk {
		k.buf = nil
	}
	return keyHash(sum[:16])
}

// keyOfLetterLocked returns the key that a dead letter parks, or false if it parks none.
func (k *parking) keyOfLetterLocked(letter *router.Record) (keyHash, bool) {
	if letter.OrderingKey() == nil {
		return keyHash{}, false
	}
	topic, ok := k.opts.Of(letter)
	// A dead-letter topic receives only dead letters, and an invalid topic receives nothing, so neither has records to
	// park.
	if !ok || topic == letter.Topic || router.CheckTopic([]byte(topic)) != nil {
		return keyHash{}, false
	}
	return k.keyOfLocked(letter.Topic, topic, letter.OrderingKey()), true
}

// canParkLocked reports whether an entry can be parked: it has a key, its rule parks keys, and it is neither a dead
// letter nor another replacement.
func (p *Publisher) canParkLocked(t *topic, e entry) bool {
	letters := p.origins[e.origin()].letterTopic
	return letters != "" && letters != t.name && !e.isReplacement() && e.orderingKey() != nil
}

// divertParkedLocked looks for records of parked keys in a partition's head before its first send. It returns true if
// the head must not be sent now, because such records were moved in front of it as poison or the partition was paused.
// Nothing of the partition is in flight, so no record overtakes an earlier one of its key.
func (p *Publisher) divertParkedLocked(part *partition) bool {
	k, b := p.parking, part.queue[0]
	nothingParked := k == nil || (k.loaded && len(k.keys) == 0)
	sentBefore := b.numbered || b.maybeAppended // such a head was checked then, and must be resent unchanged
	if nothingParked || sentBefore {
		return false
	}
	// load waits for open transactions. If this dead letter were sent, load would wait for the dead letter's transaction,
	// whose other records may be waiting for load.
	if !k.loaded && p.txn != nil && slices.Contains(k.opts.Topics, part.topic.name) {
		k.pauseLocked(part)
		return true
	}

	var found []int
	i := -1
	for e := range b.entries() {
		i++
		if !p.canParkLocked(part.topic, e) {
			continue
		}
		if !k.loaded { // any key may turn out to be parked
			k.pauseLocked(part)
			return true
		}
		parked := k.keys[k.keyOfLocked(p.origins[e.origin()].letterTopic, part.topic.name, e.orderingKey())]
		if parked == nil || parked.retries.admits(e) {
			continue
		}
		// The redrive of a busy key could never finish if each new record became another dead letter.
		if k.isClosingLocked(parked) {
			k.pauseLocked(part)
			return true
		}
		found = append(found, i)
	}
	if len(found) == 0 {
		return false
	}

	p.splitOffParkedLocked(part, found)
	p.advanceLocked(part)
	return true
}

// splitOffParkedLocked moves the head's records at the given indexes into a poison batch in front of it. That changes
// only the order of different keys. The batch's error is a placeholder, because each record gets its own when it is
// resolved.
func (p *Publisher) splitOffParkedLocked(part *partition, found []int) {
	b := part.queue[0]
	if len(found) == b.count {
		b.sealed, b.parked = true, true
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
		to.addCopy(&p.chunks, e)
		i++
	}

	part.unsentBytes += aside.size + rest.size - b.size
	b.release(&p.chunks)
	part.replaceHead([]*batch{aside, rest})
}

// pauseLocked pauses a partition until the redrive offsets are next read.
func (k *parking) pauseLocked(part *partition) {
	if !part.pausedByParking {
		part.pausedByParking = true
		k.paused = append(k.paused, part)
	}
}

// resumeLocked advances the paused partitions. Their heads are checked again before they are sent.
func (k *parking) resumeLocked() {
	waiting := k.paused
	k.paused = nil
	for _, part := range waiting {
		part.pausedByParking = false
		k.p.advanceLocked(part)
	}
}

// isClosingLocked reports whether a redrive of the key's dead letters is finishing.
func (k *parking) isClosingLocked(parked *parkedKey) bool {
	for _, s := range parked.last {
		if c, ok := k.closing[topicPartition{parked.letterTopic, s.partition}]; ok && time.Now().Before(c.until) {
			return true
		}
	}
	return false
}

// checkLimitLocked returns an error if a dead letter would park more keys than the limit.
func (k *parking) checkLimitLocked(letter *router.Record) error {
	if len(k.keys) < k.opts.Limit {
		return nil
	}
	id, ok := k.keyOfLetterLocked(letter)
	if !ok || k.keys[id] != nil {
		return nil
	}
	return fmt.Errorf("%w: %d are parked already", ErrParkedKeys, len(k.keys))
}

// countInFlightLocked adds delta to the dead letters in flight for a key. The key is parked from the moment at which
// its first dead letter is accepted, so that no later record slips through before the acknowledgement.
func (k *parking) countInFlightLocked(letter *router.Record, delta int) {
	id, ok := k.keyOfLetterLocked(letter)
	if !ok {
		return
	}

	parked := k.keys[id]
	if parked == nil {
		parked = &parkedKey{letterTopic: letter.Topic}
		k.keys[id] = parked
	}
	parked.inFlight += delta
	if parked.inFlight == 0 && len(parked.last) == 0 {
		delete(k.keys, id)
	}
}

// noteAckedLocked records the offset of an acknowledged dead letter.
func (k *parking) noteAckedLocked(letter *router.Record, s letterOffset) {
	id, ok := k.keyOfLetterLocked(letter)
	if !ok || k.keys[id] == nil {
		return
	}
	k.keys[id].inFlight--
	k.keys[id].noteOffset(s)
	k.keys[id].retries.add(k.opts, letter)
}

// noteOffset records an acknowledged dead letter. Only the last one in each partition matters for releasing the key.
func (k *parkedKey) noteOffset(s letterOffset) {
	for i := range k.last {
		if k.last[i].partition == s.partition {
			k.last[i].offset = max(k.last[i].offset, s.offset)
			return
		}
	}
	k.last = append(k.last, s)
}

// noteAckedLettersLocked records the offsets of the dead letters in an acknowledged batch.
func (p *Publisher) noteAckedLettersLocked(part *partition, b *batch) {
	i := int64(-1)
	for e := range b.entries() {
		i++
		o := p.origins[e.origin()]
		if !e.isReplacement() || o.letterTopic != part.topic.name {
			continue
		}

		s := letterOffset{part.index, b.offset + i}
		if b.offset < 0 { // a duplicate without an offset: the key stays parked until a restart reads the topic
			s.offset = 1<<63 - 1
		}
		p.parking.noteAckedLocked(e.record(part.topic.name, o), s)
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
				k.p.opts.Logger.Warn("dead letters cannot be read; keys stay parked", "err", err)
			}
			k.p.mu.Lock()
			k.p.noteErrorLocked(err)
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
	defer k.p.unlockAndRunCallbacks()
	k.resumeLocked()
	if len(k.paused) > 0 {
		return parkedPollWaiting, nil
	}
	return parkedPoll, nil
}

// open returns the reader of a dead-letter topic, connecting if needed. The topic need not exist.
func (k *parking) open(ctx context.Context, topic string) (*Letters, error) {
	if l := k.readers[topic]; l != nil {
		return l, nil
	}
	l, err := OpenLetters(ctx, k.p.opts.Options, topic, k.opts.Group)
	if err == nil {
		k.readers[topic] = l
	}
	return l, err
}

func (k *parking) close() {
	for topic, l := range k.readers {
		delete(k.readers, topic)
		go l.Close() //nolint:errcheck // ends with its connections, which may take seconds
	}
}

// load finds the parked keys by reading the dead letters that have not been redriven.
func (k *parking) load(ctx context.Context) error {
	// The keys are collected apart from k.keys, so that a failed attempt leaves nothing behind.
	keys := map[keyHash]*parkedKey{}
	for _, topic := range k.opts.Topics {
		l, err := k.open(ctx, topic)
		if err != nil {
			return err
		}
		// A read that stopped at an open transaction would miss the dead letters after it, so the whole topic is read.
		err = l.Read(ctx, Reading{Whole: true}, func(x Letter) error {
			// keyOfLetterLocked needs the lock for its scratch space.
			k.p.mu.Lock()
			id, ok := k.keyOfLetterLocked(x.Record)
			k.p.mu.Unlock()
			if !ok {
				return nil
			}
			if keys[id] == nil {
				if len(keys) >= k.opts.Limit {
					return ErrParkedKeys
				}
				keys[id] = &parkedKey{letterTopic: topic}
			}
			keys[id].noteOffset(letterOffset{x.Partition, x.Offset})
			keys[id].retries.add(k.opts, x.Record)
			return nil
		})
		switch {
		case errors.Is(err, sarama.ErrUnknownTopicOrPartition): // not created yet
		case errors.Is(err, ErrParkedKeys):
			// Without all parked keys, no record that can be parked is safe to send. loaded stays false, so they all wait.
			k.p.opts.Poisoned(k.p.opts.poisonOf(&PoisonError{
				Reason: poison.ReasonParked, Topic: topic, Partition: router.AnyPartition,
				Err: fmt.Errorf("%w: the topic has dead letters for more than %d keys", ErrParkedKeys, k.opts.Limit),
			}))
			<-ctx.Done()
			return ctx.Err()
		case err != nil:
			return err
		}
	}

	k.p.mu.Lock()
	defer k.p.mu.Unlock()
	for id, parked := range keys {
		if have := k.keys[id]; have != nil { // a dead letter was sent meanwhile
			for _, s := range parked.last {
				have.noteOffset(s)
			}
			have.retries = parked.retries
		} else {
			k.keys[id] = parked
		}
	}
	k.loaded = true
	return nil
}

// poll reads the redrive offsets and releases the keys that have no dead letters left.
func (k *parking) poll(ctx context.Context) error {
	done := map[topicPartition]Place{}
	for _, topic := range k.opts.Topics {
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
	defer k.p.unlockAndRunCallbacks()
	now := time.Now()
	// Each advance of the offset renews the time limit. A redrive that has died advances no further, so it pauses records
	// only until the limit expires.
	for at, place := range done {
		switch c, known := k.closing[at]; {
		case !place.Closing:
			delete(k.closing, at)
		case !known || c.offset != place.Offset:
			k.closing[at] = closingRedrive{place.Offset, now.Add(closingTimeout)}
		}
	}

	// A key is released when the redrive has passed its last dead letter in every partition, and no other is on its way.
	for id, parked := range k.keys {
		remaining := slices.ContainsFunc(parked.last, func(s letterOffset) bool {
			return done[topicPartition{parked.letterTopic, s.partition}].Offset <= s.offset
		})
		if parked.inFlight == 0 && !remaining {
			delete(k.keys, id)
		}
	}
	return nil
}
