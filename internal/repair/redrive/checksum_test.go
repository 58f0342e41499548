package redrive_test

import (
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/testkit/sandbox"
)

func (f *fixture) coordinator() *sarama.Broker {
	f.t.Helper()
	f.open() // waits for it
	client, err := sarama.NewClient(f.o.Kafka.Brokers, nil)
	f.must(err)
	f.t.Cleanup(func() { _ = client.Close() })
	broker, err := client.Coordinator(deadletter.Group(f.o.Relay))
	f.must(err)
	return broker
}

// copyState leaves what a truncation does: the offset and its metadata, with other messages at the same offsets.
func (f *fixture) copyState(to *fixture) {
	f.t.Helper()
	stored, err := f.coordinator().FetchOffset(
		sarama.NewOffsetFetchRequest(sarama.V2_5_0_0, deadletter.Group(f.o.Relay), map[string][]int32{f.o.Topic: {0}}))
	f.must(err)
	place := stored.GetBlock(f.o.Topic, 0)
	req := &sarama.OffsetCommitRequest{
		Version: 6, ConsumerGroup: deadletter.Group(to.o.Relay), ConsumerGroupGeneration: -1,
	}
	req.AddBlockWithLeaderEpoch(to.o.Topic, 0, place.Offset, -1, 0, place.Metadata)
	_, err = to.coordinator().CommitOffset(req)
	f.must(err)
}

func TestStateOfOtherDeadLettersIsReported(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*fixture){
		"p--": func(f *fixture) { f.must(f.discard(1, 2)) },
		"+++": func(f *fixture) {
			_, err := f.open().Publish(f.t.Context(), deadletter.Plan{})
			f.must(err)
		},
	} {
		f, refilled := newFixture(t, "ppp"), newFixture(t, "ppp")
		change(f)
		f.copyState(refilled)
		if got, warnings := refilled.states(), refilled.open().Warnings(); got != want || len(warnings) != 1 {
			t.Errorf("%s: other dead letters have the states %s and the warnings %q", want, got, warnings)
		}
		if warnings := f.open().Warnings(); len(warnings) > 0 {
			t.Errorf("%s: without a change: %q", want, warnings)
		}
		admin, err := sandbox.SharedKafka(t).Admin()
		f.must(err)
		f.must(admin.DeleteRecords(f.o.Topic, map[int32]int64{0: 2}))
		f.must(admin.Close())
		if warnings := f.open().Warnings(); len(warnings) > 0 {
			t.Errorf("%s: after retention: %q", want, warnings)
		}
	}
}
