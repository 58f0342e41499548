package kafkaread

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/IBM/sarama"
)

func TestAnErrorNamesItsTopicOnce(t *testing.T) {
	t.Parallel()
	const topic = "outbox.event.x"
	refresh := func() error { return fmt.Errorf("%s: %w", topic, sarama.ErrTopicAuthorizationFailed) }
	err := new(Cluster).retry(t.Context(), topic, refresh)
	if !errors.Is(err, sarama.ErrTopicAuthorizationFailed) || strings.Count(err.Error(), topic) != 1 {
		t.Errorf("got %v", err)
	}
}
