package inbox_test

import (
	"context"
	"database/sql"
	"io"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/kit/inbox"
)

// produce writes an event for each id, with the id's first letter as its key.
func (f *fixture) produce(ids ...string) {
	var events []*sarama.ProducerMessage
	for _, id := range ids {
		event := kittest.Event(id)
		event.Key = sarama.StringEncoder(id[:1])
		events = append(events, event)
	}
	kittest.Produce(f.t, f.Topics[0], events...)
}

// letters returns the event ids of the dead letters, with parked ones in brackets, and their own ids.
func (f *fixture) letters() (events string, ids []string) {
	var names []string
	for letter, err := range f.consumer().ListDeadLetters(f.t.Context()) {
		kittest.Must(f.t, err)
		name := letter.Message.ID
		if letter.Parked {
			name = "[" + name + "]"
		} else {
			kittest.Equal(f.t, letter.Error, "EOF")
		}
		kittest.Equal(f.t, time.Since(letter.FailedAt).Abs() < time.Hour, true)
		names, ids = append(names, name), append(ids, letter.ID)
	}
	return strings.Join(names, " "), ids
}

func TestParkedKeyIsRedrivenInOrder(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.failOn("a2", 2, inbox.Permanent(io.EOF))
	f.produce("a1", "a2", "a3", "b1")
	stop := f.start()
	f.awaitLag(0)
	stop()
	f.produce("a1", "a2", "a3", "a4") // the next owner of the partition gets repeats too
	f.start()
	f.awaitLag(0)
	events, _ := f.letters()
	kittest.Equal(t, events, "a2 [a3] [a4]")
	f.redrive(inbox.RedriveResult{Failed: 3})
	kittest.Equal(t, kittest.Effects(t, f.DB), "a1 b1")

	healthy := f.Handler
	f.Handler = func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		if m.ID == "a3" { // an event arrives during the redrive
			f.produce("a5")
			f.awaitLag(0)
		}
		return healthy(ctx, tx, m)
	}
	f.redrive(inbox.RedriveResult{Resolved: 4})
	f.produce("a6")
	f.awaitLag(0)
	kittest.Equal(t, kittest.Effects(t, f.DB), "a1 b1 a2 a3 a4 a5 a6")

	f.ParkKeys, f.DeadLetterTopic = true, "letters"
	_, err := inbox.New(f.Config)
	kittest.Refused(t, err, "remove RetryTopics and DeadLetterTopic")

	f.DeadLetterTopic, f.AllowOvertaking = "", true
	_, err = inbox.New(f.Config)
	kittest.Refused(t, err, "contradict")
}

func TestLaterEventsOvertakeADeadLetterOnlyByChoice(t *testing.T) {
	t.Parallel()
	for name, choose := range map[string]func(*fixture){
		"AllowOvertaking": func(f *fixture) { f.AllowOvertaking = true },
		"DeadLetterTopic": func(f *fixture) { _, f.DeadLetterTopic = kittest.Topic(f.t) },
		"RetryTopics": func(f *fixture) {
			_, topic := kittest.Topic(f.t)
			f.RetryTopics = []inbox.RetryTopic{{Topic: topic, Delay: time.Second}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			choose(f)
			f.failOn("a1", 1, inbox.Permanent(io.EOF))
			f.produce("a1", "a2")
			f.start()
			f.awaitLag(0)
			kittest.Equal(t, kittest.Effects(t, f.DB), "a2")
		})
	}
}

func TestADiscardReleasesItsKeyWhileAnEarlierDeadLetterIsPending(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.fail = func(m *inbox.Message) error {
		if strings.HasSuffix(m.ID, "1") {
			return inbox.Permanent(io.EOF)
		}
		return nil
	}
	f.produce("a1", "b1", "c1", "a2", "c2")
	f.start()
	f.awaitLag(0)
	_, ids := f.letters()
	_, err := f.consumer().Discard(t.Context(), ids[1], ids[2])
	kittest.Must(t, err)

	// Key b is free at once. Key c keeps its order until Redrive has applied the event that is already parked.
	f.produce("b2", "c3")
	f.awaitLag(0)
	kittest.Equal(t, kittest.Effects(t, f.DB), "b2")
	f.redrive(inbox.RedriveResult{Resolved: 2, Failed: 2})
	kittest.Equal(t, kittest.Effects(t, f.DB), "b2 c2 c3")
	events, _ := f.letters()
	kittest.Equal(t, events, "a1 [a2]")
}

func TestAConsumerWithoutTheTableOfDeadLettersStillStarts(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	kittest.Exec(t, f.DB, "DROP TABLE inbox_dead_letters")
	f.produce("a1")
	f.start()
	f.await(inbox.Applied, 1)
}

func TestDiscardKeepsTheOtherDeadLetters(t *testing.T) {
	t.Parallel()
	for _, place := range []string{"table", "topic"} {
		t.Run(place, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, "a", "b", "c")
			if place == "topic" {
				_, f.DeadLetterTopic = kittest.Topic(t)
			}
			f.fail = func(*inbox.Message) error { return inbox.Permanent(io.EOF) }
			f.start()
			f.awaitLag(0)
			_, ids := f.letters()
			f.redrive(inbox.RedriveResult{Failed: 3})
			_, err := f.consumer().Discard(t.Context(), ids[0], "b")
			kittest.Refused(t, err, "not the ID")
			for _, want := range []int{1, 0} {
				n, err := f.consumer().Discard(t.Context(), ids[1])
				kittest.Must(t, err)
				kittest.Equal(t, n, want)
			}
			events, _ := f.letters()
			kittest.Equal(t, events, "a c")
		})
	}
}

func TestStaleVersionIsDropped(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.Version = func(m *inbox.Message) (string, int64, error) {
		aggregate, rest, _ := strings.Cut(m.ID, "-")
		version, err := strconv.ParseInt(rest[:1], 10, 64)
		return aggregate, version, err
	}
	f.failOn("a-9", 1, io.EOF)
	for id := range strings.FieldsSeq("a-2 a-1 a-1 b-1 a-2again a-9 a-3 -2 -1 a-x a-") {
		f.consumer().Process(t.Context(), record("", id))
	}
	kittest.Equal(t, kittest.Effects(t, f.DB), "a-2 b-1 a-2again a-3 -2 -1")
	kittest.Equal(t, [...]int{f.count(inbox.Stale), f.count(inbox.Duplicate), f.count(inbox.Failed)}, [...]int{1, 1, 3})
	kittest.Exec(t, f.DB, "DROP TABLE inbox_versions")
	_, err := f.consumer().Process(t.Context(), record("", "a-4"))
	kittest.Refused(t, err, "call CreateTables")
}

func TestHandlerThatIgnoresItsTimeoutBecomesADeadLetter(t *testing.T) {
	t.Parallel()
	f := newFixture(t, "bad")
	f.Timeout, f.Attempts = 200*time.Millisecond, 2
	f.handleBad(func(_ context.Context, tx *sql.Tx) error {
		err := kittest.AddEffect(tx, "bad")
		<-t.Context().Done()
		return err
	})
	f.start()
	f.await(inbox.DeadLettered, 1)
	kittest.Equal(t, kittest.Query(t, f.DB, "SELECT last_error FROM inbox_dead_letters"),
		"inbox: the handler exceeded Config.Timeout (200ms)")
	kittest.Equal(t, kittest.Effects(t, f.DB), "")
	f.Timeout, f.Handler = time.Hour, func(_ context.Context, tx *sql.Tx, m *inbox.Message) error {
		return kittest.AddEffect(tx, "in time")
	}
	f.redrive(inbox.RedriveResult{Resolved: 1})
	kittest.Equal(t, kittest.Effects(t, f.DB), "in time")
}
