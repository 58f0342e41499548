package inbox_test

import (
	"errors"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/kittest"
)

func TestLagWaitsForACoordinatorThatLoadsItsOffsets(t *testing.T) {
	t.Parallel()
	f, broker := newFixture(t), sarama.NewMockBroker(t, 1)
	t.Cleanup(broker.Close)
	f.Brokers, f.Kafka.Admin.Retry.Backoff = []string{broker.Addr()}, time.Millisecond
	f.Kafka.ApiVersionsRequest = false
	topic := f.Topics[0]
	lag := func(timeout time.Duration, answers ...any) (int64, error) {
		broker.SetHandlerByMap(map[string]sarama.MockResponse{
			"MetadataRequest": sarama.NewMockMetadataResponse(t).
				SetBroker(broker.Addr(), 1).SetController(1).SetLeader(topic, 0, 1),
			"FindCoordinatorRequest": sarama.NewMockFindCoordinatorResponse(t).
				SetCoordinator(sarama.CoordinatorGroup, f.Name, broker),
			"OffsetRequest": sarama.NewMockOffsetResponse(t).
				SetOffset(topic, 0, sarama.OffsetOldest, 0).SetOffset(topic, 0, sarama.OffsetNewest, 7),
			"OffsetFetchRequest": sarama.NewMockSequence(answers...), // repeats the last one
		})
		f.Kafka.Admin.Timeout = timeout
		return f.consumer().Lag()
	}
	loading := sarama.NewMockOffsetFetchResponse(t).SetError(sarama.ErrOffsetsLoadInProgress)
	loaded := sarama.NewMockOffsetFetchResponse(t).SetOffset(f.Name, topic, 0, 4, "", sarama.ErrNoError)

	got, err := lag(time.Minute, loading, loading, loaded)
	kittest.Must(t, err)
	kittest.Equal(t, got, 3)
	if _, err := lag(10*time.Millisecond, loading); !errors.Is(err, sarama.ErrOffsetsLoadInProgress) {
		t.Errorf("got %v from a coordinator that never finishes loading", err)
	}
}
