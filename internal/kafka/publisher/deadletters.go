package publisher

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/router"
)

// Letters reads a dead-letter topic and stores, in a consumer group, how far it has been redriven. Create one with
// [OpenLetters]. It is not safe for concurrent use.
type Letters struct {
	ctx     context.Context // from OpenLetters; the connections end with it
	topic   string
	group   string
	grant   string // the command that grants access to the group
	version sarama.KafkaVersion
	client  sarama.Client
	loaded  bool             // done and notes have been loaded
	done    map[int32]int64  // by partition: offset of the first dead letter not yet redriven
	read    map[int32]int64  // by partition: offset of the first unread message
	notes   map[int32]string // by partition: Place.Note
	closing bool
}

// Place is the redrive progress of one partition.
type Place struct {
	// Offset is that of the first dead letter not yet redriven. It is negative if none has been.
	Offset int64
	// Closing is set while a redrive is finishing; see [Letters.Closing].
	Closing bool
	// Note is the text that [Letters.Annotate] stored.
	Note string
}

// The metadata of a committed offset is closingMark or nothing, then a semicolon and the note if there is one.
const closingMark = "closing"

// Letter is one dead letter. The receiver owns it.
type Letter struct {
	Partition int32
	Offset    int64
	Time      time.Time
	// Record has the key, value, headers and timestamp. Its Topic is the dead-letter topic.
	Record *router.Record
}

const (
	// lettersIdleTimeout is how long a read may make no progress before the end offset.
	lettersIdleTimeout = 15 * time.Second
	// lettersReadTimeout is the timeout of one response. It cannot grow after failures, so it allows for a slow cluster.
	lettersReadTimeout = 10 * time.Second
	// coordinatorTimeout bounds the wait for a group coordinator that is moving.
	coordinatorTimeout = 15 * time.Second
)

// OpenLetters connects with the connection settings of o, which needs no callbacks. It blocks until a broker responds,
// ctx ends or the client runs out of attempts.
func OpenLetters(ctx context.Context, o Options, topic, group string) (*Letters, error) {
	s, err := o.clientSettings()
	if err != nil {
		return nil, err
	}
	conf, err := s.conn.Sarama(ctx, lettersReadTimeout)
	if err != nil {
		return nil, err
	}
	conf.Metadata.AllowAutoTopicCreation = false
	conf.Net.Proxy.Enable = true
	conf.Net.Proxy.Dialer = conn.Dialer(ctx, &s.conn)
	l := &Letters{ctx: ctx, topic: topic, group: group, version: s.version}
	l.grant = s.conn.Commands(s.Brokers).Allow(
		admin.ACL{Resource: admin.Group, Name: group, Operations: []string{admin.Read}})
	l.done = map[int32]int64{}
	l.read = map[int32]int64{}
	l.notes = map[int32]string{}
	if l.client, err = conn.NewClient(s.Brokers, conf); err != nil {
		return nil, s.conn.ExplainClient(conf, strings.Join(s.Brokers, ","), err)
	}
	return l, nil
}

// Close closes the connections. It stores no progress.
func (l *Letters) Close() error { return l.client.Close() }

// Reading selects the dead letters that [Letters.Read] passes on.
type Reading struct {
	// All starts at the oldest retained dead letter instead of the redrive offset.
	All bool
	// Whole waits for open transactions of any producer to end, and fails if that takes more than 15 s. Without it, the
	// read stops at the first open transaction.
	Whole bool
}

// Read calls receive for each dead letter that exists now, partition by partition and in offset order. It stops at the
// first error. It blocks for the network.
func (l *Letters) Read(ctx context.Context, what Reading, receive func(Letter) error) error {
	partitions, err := l.partitions()
	if err != nil {
		return err
	}
	if err := l.load(ctx); err != nil {
		return err
	}
	for _, p := range partitions {
		if err := l.readPartition(ctx, p, what, receive); err != nil {
			return err
		}
	}
	return nil
}

func (l *Letters) partitions() ([]int32, error) {
	partitions, err := l.client.Partitions(l.topic)
	if code, ok := errors.AsType[sarama.KError](err); ok {
		err = code // sarama's wrapper names the topic too
	}
	if err != nil {
		return nil, fmt.Errorf("dead-letter topic %s: %w", l.topic, err)
	}
	return partitions, nil
}

// LetterCursor is how far [Letters.Follow] has read a partition. The zero value is at its start.
type LetterCursor struct {
	place        Place
	oldest, next int64
}

// Follow is like Read for the dead letters of one partition that come after c, and advances c. place is the partition's
// result of Places. Follow restarts at the oldest dead letter if earlier ones have expired or the place has changed.
func (l *Letters) Follow(
	ctx context.Context, partition int32, place Place, c *LetterCursor, receive func(Letter) error,
) (restarted bool, err error) {
	oldest, end, err := l.bounds(partition)
	if err != nil {
		return false, err
	}
	restarted = c.place != place || c.oldest != oldest || c.next > end
	if restarted {
		*c = LetterCursor{place: place, oldest: oldest, next: oldest}
	}
	l.done[partition] = place.Offset
	if err := l.readRange(ctx, partition, c.next, end, Reading{}, receive); err != nil {
		return restarted, err
	}
	c.next = l.read[partition]
	return restarted, nil
}

// bounds returns a partition's oldest offset and its high watermark.
func (l *Letters) bounds(partition int32) (oldest, end int64, err error) {
	oldest, err = l.client.GetOffset(l.topic, partition, sarama.OffsetOldest)
	if err == nil {
		end, err = l.client.GetOffset(l.topic, partition, sarama.OffsetNewest)
	}
	if err != nil {
		return 0, 0, fmt.Errorf("listing the offsets of topic %s, partition %d: %w", l.topic, partition, err)
	}
	return oldest, end, nil
}

func (l *Letters) readPartition(ctx context.Context, partition int32, what Reading, receive func(Letter) error) error {
	from, end, err := l.bounds(partition)
	if err != nil {
		return err
	}
	if !what.All {
		from = max(from, l.done[partition])
	}
	return l.readRange(ctx, partition, from, end, what, receive)
}

// readRange calls receive for the committed dead letters of a partition, starting at the offset from, until it has
// reached the offset end. It fails if it makes no progress for lettersIdleTimeout.
func (l *Letters) readRange(
	ctx context.Context, partition int32, from, end int64, what Reading, receive func(Letter) error,
) error {
	fail := func(err error) error {
		return fmt.Errorf("reading the dead letters of topic %s, partition %d: %w", l.topic, partition, err)
	}
	log := fetcher{client: l.client, topic: l.topic, partition: partition, next: from}
	deadline := time.Now().Add(lettersIdleTimeout)
	for log.next < end {
		if err := ctx.Err(); err != nil {
			return err
		}

		before := log.next
		messages, stable, err := log.fetch()
		if err != nil {
			return fail(err)
		}
		// stable is the last stable offset, at which the first open transaction begins.
		if !what.Whole {
			end = min(end, stable)
		}
		for _, m := range messages {
			x := Letter{Partition: partition, Offset: m.Offset, Time: m.Timestamp, Record: recordOf(m)}
			if err := receive(x); err != nil {
				return err
			}
		}

		if log.next > before {
			deadline = time.Now().Add(lettersIdleTimeout)
		} else if time.Now().After(deadline) {
			why := "the broker returns no records before the end offset"
			if log.next >= stable {
				why = "an open transaction hides the records after it"
			}
			return fail(errors.New(why))
		}
	}
	l.read[partition] = log.next
	return nil
}

// Done stores that a partition's dead letters before offset have been redriven. It returns once Kafka has stored that.
func (l *Letters) Done(partition int32, offset int64) error {
	if err := l.load(l.ctx); err != nil {
		return err
	}
	if err := l.commit(partition, offset); err != nil {
		return err
	}
	l.done[partition] = offset
	return nil
}

// Annotate is like Done and also replaces the partition's note, which later calls of Done and Closing keep. Brokers
// limit its size by offset.metadata.max.bytes.
func (l *Letters) Annotate(partition int32, offset int64, note string) error {
	if err := l.load(l.ctx); err != nil {
		return err
	}
	previous := l.notes[partition]
	l.notes[partition] = note
	err := l.Done(partition, offset)
	if err != nil {
		l.notes[partition] = previous
	}
	return err
}

// Closing sets or clears the mark that a redrive is finishing, and stores everything read so far as redriven. While the
// mark is set, the relay delays the records of parked keys, for up to a second after each advance of the offset, so
// that the redrive can reach the end. It returns once Kafka has stored the mark.
func (l *Letters) Closing(closing bool) error {
	if l.closing == closing {
		return nil
	}
	l.closing = closing
	var errs []error
	// Storing the read offset also moves the redrive offset past dead letters that retention has deleted.
	for partition, at := range l.read {
		if at == 0 {
			continue
		}
		errs = append(errs, l.commit(partition, at))
	}
	return errors.Join(errs...)
}

// load reads the stored offsets and notes once.
func (l *Letters) load(ctx context.Context) error {
	if l.loaded {
		return nil
	}
	places, err := l.Places(ctx)
	for p, place := range places {
		l.done[p], l.notes[p] = place.Offset, place.Note
	}
	l.loaded = err == nil
	return err
}

// metadata returns the text to store with a partition's offset; see closingMark.
func (l *Letters) metadata(partition int32) (text string) {
	if l.closing {
		text = closingMark
	}
	if note := l.notes[partition]; note != "" {
		text += ";" + note
	}
	return text
}

// commit stores a partition's redrive offset and metadata.
func (l *Letters) commit(partition int32, offset int64) error {
	err := l.atCoordinator(l.ctx, func(b *sarama.Broker) error {
		req := &sarama.OffsetCommitRequest{Version: 6, ConsumerGroup: l.group}
		req.ConsumerGroupGeneration = sarama.GroupGenerationUndefined // the reader does not join the group
		req.AddBlockWithLeaderEpoch(l.topic, partition, offset, -1, 0, l.metadata(partition))
		resp, err := b.CommitOffset(req)
		if err != nil {
			return err
		}
		code, ok := resp.Errors[l.topic][partition]
		switch {
		case !ok:
			return errOmitted
		case code != sarama.ErrNoError:
			return code
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("saving the redrive offset of topic %s, partition %d, in group %s: %w",
			l.topic, partition, l.group, err)
	}
	return nil
}

// Places returns the stored redrive progress of each partition, whoever stored it. It blocks for the network.
//
// If the group cannot be read, Places returns the error together with a negative Offset for each partition.
func (l *Letters) Places(ctx context.Context) (map[int32]Place, error) {
	partitions, err := l.partitions()
	if err != nil {
		return nil, err
	}
	places := map[int32]Place{}
	err = l.atCoordinator(ctx, func(b *sarama.Broker) error {
		// OffsetFetch has another format from version 8 on, which lists several groups. Kafka 2.5 has version 7.
		version := l.version
		if version.IsAtLeast(sarama.V2_5_0_0) {
			version = sarama.V2_5_0_0
		}
		resp, err := b.FetchOffset(sarama.NewOffsetFetchRequest(version, l.group, map[string][]int32{l.topic: partitions}))
		switch {
		case err != nil:
			return err
		case resp.Err == sarama.ErrGroupIDNotFound: // nothing is stored yet
			return nil
		case resp.Err != sarama.ErrNoError:
			return resp.Err
		}
		for _, p := range partitions {
			b := resp.GetBlock(l.topic, p)
			switch {
			case b == nil:
				return errOmitted
			case b.Err != sarama.ErrNoError:
				return b.Err
			}
			mark, note, _ := strings.Cut(b.Metadata, ";")
			places[p] = Place{Offset: b.Offset, Closing: mark == closingMark, Note: note}
		}
		return nil
	})
	if err != nil {
		for _, p := range partitions {
			places[p] = Place{Offset: -1}
		}
		return places, fmt.Errorf("reading the redrive offsets of topic %s in group %s: %w", l.topic, l.group, err)
	}
	return places, nil
}

// atCoordinator runs a request on the group's coordinator. It retries for up to coordinatorTimeout while the
// coordinator moves or is unreachable.
func (l *Letters) atCoordinator(ctx context.Context, request func(*sarama.Broker) error) error {
	deadline := time.Now().Add(coordinatorTimeout)
	for failures := 1; ; failures++ {
		broker, err := l.client.Coordinator(l.group)
		if err == nil {
			if err = request(broker); err == nil {
				return nil
			}
		}

		var code sarama.KError
		switch known := errors.As(err, &code); {
		case code == sarama.ErrGroupAuthorizationFailed:
			return fmt.Errorf("%w; allow it with: %s", err, l.grant)
		case known && !retryable(code):
			return err
		case !known && broker != nil:
			_ = broker.Close() // a late response would be matched to the next request
		}

		if time.Now().After(deadline) || backoff.Sleep(ctx, backoff.Delay(failures, retryMin, retryMax)) != nil {
			return err
		}
		_ = l.client.RefreshCoordinator(l.group) // the next attempt reports a failure
	}
}

// recordOf converts a dead letter to a record, and restores its id and partition key from its headers.
func recordOf(m *sarama.ConsumerMessage) *router.Record {
	rec := &router.Record{
		Topic: m.Topic, Key: m.Key, Value: m.Value, TimestampMillis: max(m.Timestamp.UnixMilli(), 0),
		Partition: router.AnyPartition, Rule: router.NoRule,
	}
	for _, h := range m.Headers {
		rec.Headers = append(rec.Headers, router.Header{Key: string(h.Key), Value: h.Value, Null: h.Value == nil})
		switch string(h.Key) {
		case "id":
			rec.ID = h.Value
		case router.PartitionKeyHeader:
			rec.PartitionKey = h.Value
		}
	}
	return rec
}
