package backlog

import (
	"strings"
	"testing"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/publisher"
)

func TestLargeDeadLettersGetTheAdviceOfGzipOnlyWithoutCompression(t *testing.T) {
	for codec, want := range map[string]bool{"none": true, "lz4": false, "gzip": false} {
		b := &Backlog{Kafka: publisher.Options{Compression: codec}}
		step := b.raiseSizeLimitSteps(new(deadletter.Entry))[0]
		if strings.Contains(step.Text, "gzip") != want || !strings.Contains(step.Command, "max.message.bytes") {
			t.Errorf("with %s: %+v", codec, step)
		}
	}
}
