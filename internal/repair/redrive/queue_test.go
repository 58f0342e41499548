package redrive_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/repair/redrive"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// Kinds of messages in a dead-letter topic.
const (
	publishable   = 'p'
	unpublishable = 'u'
	otherRelay    = 'o'
)

// fixture is a dead-letter topic with one partition. Each message's value is its offset.
type fixture struct {
	t      *testing.T
	o      redrive.Options
	target string
	kinds  string // by offset
}

func newFixture(t *testing.T, kinds string) *fixture {
	t.Helper()
	return newFixtureOn(t, sandbox.SharedKafka(t), kinds)
}

func newFixtureOn(t *testing.T, k *sandbox.Kafka, kinds string) *fixture {
	t.Helper()
	topic := k.NewTopic(t, 1, nil)
	f := &fixture{t: t, target: k.NewTopic(t, 1, nil)}
	f.o = redrive.Options{
		Kafka: publisher.Options{Brokers: k.Addrs()}, Relay: topic, Topic: topic,
	}
	f.append(kinds)
	return f
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) append(kinds string) {
	f.t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(f.o.Kafka.Brokers...))
	f.must(err)
	defer client.Close()
	var records []*kgo.Record
	for i, kind := range kinds {
		reason, owner := "too_large", f.o.Relay
		switch kind {
		case unpublishable:
			reason = "null_key"
		case otherRelay:
			owner = "other"
		}
		records = append(records, &kgo.Record{
			Topic: f.o.Topic, Key: []byte("k"), Value: fmt.Append(nil, len(f.kinds)+i),
			Headers: []kgo.RecordHeader{
				{Key: "dead-letter-reason", Value: []byte(reason)},
				{Key: "dead-letter-topic", Value: []byte(f.target)},
				{Key: "dead-letter-relay", Value: []byte(owner)},
			},
		})
	}
	f.must(client.ProduceSync(f.t.Context(), records...).FirstErr())
	f.kinds += kinds
}

// open starts from the stored state, as each command does.
func (f *fixture) open() *redrive.Queue {
	f.t.Helper()
	q, err := redrive.Open(f.t.Context(), f.o)
	f.must(err)
	f.t.Cleanup(q.Close)
	return q
}

// states returns the kinds, with + for published and - for discarded dead letters.
func (f *fixture) states() string {
	f.t.Helper()
	states := []byte(strings.Repeat(string(otherRelay), len(f.kinds)))
	f.must(f.open().List(f.t.Context(), func(e *deadletter.Entry) error {
		at := e.Location.Offset
		signs := [...]byte{deadletter.Pending: f.kinds[at], deadletter.Redriven: '+', deadletter.Discarded: '-'}
		states[at] = signs[e.State]
		return nil
	}))
	return string(states)
}

func (f *fixture) discard(offsets ...int) error {
	s := deadletter.Selection{Unpublishable: len(offsets) == 0}
	for _, offset := range offsets {
		s.Locations = append(s.Locations, deadletter.Location{Offset: int64(offset)})
	}
	_, err := f.open().Resolve(f.t.Context(), s, deadletter.Discarded, false)
	return err
}

//tier:long
func TestStatesFollowAModelUnderRandomCommands(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	want := "upop"
	f := newFixture(t, want)
	for step := range 60 {
		switch n := random.IntN(10); {
		case n < 3:
			more := string([]byte{"puo"[random.IntN(3)], "pu"[random.IntN(2)], "pu"[random.IntN(2)]})
			f.append(more)
			want += more
		case n < 7:
			at := len(want) - 1 - random.IntN(4)
			valid := want[at] != '+' && want[at] != otherRelay
			if err := f.discard(at); (err == nil) != valid {
				t.Fatalf("step %d: discarding %d of %s: %v", step, at, want, err)
			}
			if valid {
				want = want[:at] + "-" + want[at+1:]
			}
		case n < 8:
			f.must(f.discard())
			want = strings.ReplaceAll(want, string(unpublishable), "-")
		default:
			got, err := f.open().Publish(t.Context(), deadletter.Plan{})
			if err != nil || got.Published != strings.Count(want, "p") || got.Unpublishable != strings.Count(want, "u") {
				t.Fatalf("step %d: redriving %s: %+v, %v", step, want, got, err)
			}
			want = strings.ReplaceAll(want, string(publishable), "+")
		}
		if got := f.states(); got != want {
			t.Fatalf("step %d: the states are %s, want %s", step, got, want)
		}
		if warnings := f.open().Warnings(); len(warnings) > 0 {
			t.Fatalf("step %d: %q", step, warnings)
		}
	}
	var got, published []string
	for at, state := range want {
		if state == '+' {
			published = append(published, strconv.Itoa(at))
		}
	}
	from := relaytest.ConsumeOptions{Brokers: f.o.Kafka.Brokers, Topics: []string{f.target}}
	f.must(relaytest.Consume(t.Context(), from, func(m relaytest.Message) error {
		got = append(got, string(m.Value))
		return nil
	}))
	if len(got) == 0 || !slices.Equal(got, published) {
		t.Errorf("the topic has %v, want %v", got, published)
	}
}

// Releases without discard stored an offset with no metadata, or with "closing" if they were killed.
func TestStateOfOlderReleasesOpens(t *testing.T) {
	t.Parallel()
	for _, metadata := range []string{"", "closing"} {
		f := newFixture(t, "pupp")
		f.open() // waits for the group's coordinator
		client, err := sarama.NewClient(f.o.Kafka.Brokers, nil)
		f.must(err)
		req := &sarama.OffsetCommitRequest{
			Version: 6, ConsumerGroup: "outbox-relay." + f.o.Relay + ".redrive", ConsumerGroupGeneration: -1,
		}
		req.AddBlockWithLeaderEpoch(f.o.Topic, 0, 3, -1, 0, metadata)
		coordinator, err := client.Coordinator(req.ConsumerGroup)
		f.must(err)
		_, err = coordinator.CommitOffset(req)
		f.must(err)
		f.must(client.Close())
		if got := f.states(); got != "+u+p" {
			t.Errorf("metadata %q: the states are %s", metadata, got)
		}
	}
}

func TestFailedDiscardChangesNothing(t *testing.T) {
	t.Parallel()
	const pairs = 30_000
	f := newFixture(t, strings.Repeat("pu", pairs))
	// Only states that alternate at random are too large for the consumer group's metadata.
	random := rand.New(rand.NewPCG(1, 2))
	var tooMany []int
	for i := 1; i < pairs; i++ { // the first one waits
		if random.IntN(2) == 0 {
			tooMany = append(tooMany, 2*i)
		}
	}
	for _, offsets := range [][]int{{0, 2 * pairs}, tooMany} {
		if err := f.discard(offsets...); err == nil || f.states() != f.kinds {
			t.Fatalf("discarding %d dead letters: %v", len(offsets), err)
		}
	}
	f.must(f.discard())
	if got := f.states(); got != strings.Repeat("p-", pairs) {
		t.Errorf("after discarding the unpublishable ones: %.40s", got)
	}
}
