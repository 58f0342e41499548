//tier:slow

package redrive_test

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"outbox-relay/internal/deadletter/backlog"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/testkit/sandbox"
)

func TestRedrivenDeadLettersDoNotComeBack(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Properties: map[string]string{
		"offsets.retention.minutes": "1", "offsets.retention.check.interval.ms": "200",
	}})
	place := func(f *fixture) publisher.Place {
		letters := f.letters()
		defer letters.Close()
		places, err := letters.Places(t.Context())
		f.must(err)
		return places[0]
	}
	watched, control := newFixtureOn(t, k, "ppp"), newFixtureOn(t, k, "p")
	watched.must(watched.discard(2))
	watched.must(watched.letters().Done(0, 1))
	stored := place(watched)
	control.must(control.letters().Done(0, 1))

	b := &backlog.Backlog{
		Kafka: watched.o.Kafka, Relay: watched.o.Relay, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		Topics: func(context.Context) ([]string, error) { return []string{watched.o.Topic}, nil },
	}
	var running sync.WaitGroup
	running.Go(func() { b.Run(t.Context(), 100*time.Millisecond, 100*time.Millisecond) })
	t.Cleanup(running.Wait)
	sandbox.Eventually(t, "Kafka forgets the control, which is newer", func() bool { return place(control).Offset < 0 })
	if got := place(watched); got != stored || got.Note == "" {
		t.Errorf("the progress is %+v, want %+v with its discard", got, stored)
	}
}
