package inbox_test

import (
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/IBM/sarama"
	"github.com/google/go-cmp/cmp"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/kit/inbox"
)

func (f *fixture) redrive(want inbox.RedriveResult) {
	f.t.Helper()
	result, err := f.consumer().Redrive(f.t.Context())
	kittest.Must(f.t, err)
	kittest.Equal(f.t, result, want)
	left, oldest, err := f.consumer().DeadLetters(f.t.Context())
	kittest.Must(f.t, err)
	kittest.Equal(f.t, int(left), want.Failed)
	kittest.Equal(f.t, oldest > 0, left > 0)
}

func TestRetriesAndRedriveKeepTheMessage(t *testing.T) {
	t.Parallel()
	for name, inTable := range map[string]string{"table": "1", "topic": "0", "topic too small": "1"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, kafka := newFixture(t, "good"), sandbox.SharedKafka(t)
			f.RetryTopics = []inbox.RetryTopic{{Topic: kafka.NewTopic(t, 1, nil)}, {Topic: kafka.NewTopic(t, 1, nil)}}
			switch name {
			case "topic":
				f.DeadLetterTopic = kafka.NewTopic(t, 2, nil)
			case "topic too small":
				f.DeadLetterTopic = kafka.NewTopic(t, 1, map[string]string{"max.message.bytes": "100"})
			}
			bad := kittest.Event("bad")
			bad.Key, bad.Value = sarama.StringEncoder("\xff\x00"), nil
			bad.Headers = append(bad.Headers,
				sarama.RecordHeader{Key: []byte("h"), Value: []byte{0xfe}}, sarama.RecordHeader{Key: []byte("h")})
			kittest.Produce(t, f.Topics[0], bad)
			seen := make(chan *inbox.Message, 100)
			f.fail = func(m *inbox.Message) error {
				if m.ID == "bad" {
					if seen <- m; len(seen) < 5 {
						panic(strings.Repeat("\xffé", 50_000))
					}
				}
				return nil
			}
			f.Logger = slog.New(slog.DiscardHandler)
			f.start()
			f.await(inbox.DeadLettered, 1)
			f.awaitLag(0)
			kittest.Equal(t, f.count(inbox.Deferred), 2)
			kittest.Equal(t, kittest.Query(t, f.DB, "SELECT COUNT(*) FROM inbox_dead_letters"), inTable)
			f.redrive(inbox.RedriveResult{Failed: 1})
			f.redrive(inbox.RedriveResult{Resolved: 1})
			f.redrive(inbox.RedriveResult{})
			kittest.Equal(t, kittest.Effects(t, f.DB), "good bad")
			for first := <-seen; len(seen) > 0; {
				kittest.Equal(t, cmp.Diff(first, <-seen), "")
			}
		})
	}
}

func TestOffsetWaitsForTheDeadLetter(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	keyless := kittest.Event("bad")
	keyless.Key = nil
	kittest.Produce(t, f.Topics[0], keyless, kittest.Event("next"))
	f.failOn("bad", 100, inbox.Permanent(io.EOF))
	kittest.Exec(t, f.DB, "DROP TABLE inbox_dead_letters")
	compacted := sandbox.SharedKafka(t).NewTopic(t, 1, map[string]string{"cleanup.policy": "compact"}) // needs keys
	for i, topic := range []string{compacted, ""} {
		f.DeadLetterTopic = topic
		stop := f.start()
		f.await(inbox.Failed, i+1)
		stop()
		f.awaitLag(2)
	}
	kittest.Must(t, inbox.CreateTables(t.Context(), f.DB))
	f.start()
	f.awaitLag(0)
	kittest.Equal(t, kittest.Effects(t, f.DB), "next")
	kittest.Equal(t, kittest.Query(t, f.DB, "SELECT event_id FROM inbox_dead_letters"), "bad")
}

func TestRecordsWithoutAValidIDAreEachKept(t *testing.T) {
	t.Parallel()
	f := newFixture(t, "", "", strings.Repeat("x", 256), "bad", "bad")
	f.AllowOvertaking = true // the records share a key, and each is to be tried
	f.failOn("bad", 2, inbox.Permanent(io.EOF))
	stop := f.start()
	f.awaitLag(0)
	stop()
	f.redrive(inbox.RedriveResult{Resolved: 1, Failed: 3})
	f.Identify = func(m *inbox.Message) (string, string) { return m.Topic, fmt.Sprint(m.Offset) }
	f.redrive(inbox.RedriveResult{Resolved: 3})
	kittest.Equal(t, kittest.Effects(t, f.DB), "bad 0 1 2")
}
