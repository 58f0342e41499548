package relay

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/status"
)

func TestARefusedKafkaLoginIsNotCalledUnreachable(t *testing.T) {
	t.Parallel()
	for cause, want := range map[string]string{
		"login": "authentication with Kafka fails: ", "refused": "Kafka cannot be reached: ",
	} {
		err := fmt.Errorf("broker 1: %w", &conn.Error{Cause: cause})
		sink := sink.Stats{Silent: true, LastAnswer: time.Now(), LastError: err}
		if p, _ := kafkaOutage(time.Hour, &status.Status{}, sink); !strings.HasPrefix(p.What, want) {
			t.Errorf("%s: got %q, want it to start with %q", cause, p.What, want)
		}
	}
}
