//tier:long

package redrive_test

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/deadletter/backlog"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/testkit/sandbox"
)

func TestBacklogCountsOnlyWaitingDeadLetters(t *testing.T) {
	t.Parallel()
	f := newFixture(t, "upop")
	b := &backlog.Backlog{
		Kafka: f.o.Kafka, Relay: f.o.Relay, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		Topics:    func(context.Context) ([]string, error) { return []string{f.o.Topic, f.o.Topic + "-absent"}, nil },
		ParksKeys: func(string) bool { return true },
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(b)
	var running sync.WaitGroup
	running.Go(func() { b.Run(t.Context(), 10*time.Millisecond, 10*time.Millisecond) })
	t.Cleanup(running.Wait)
	await := func(what string, want float64) (age float64) {
		t.Helper()
		sandbox.Eventually(t, what, func() bool {
			families, err := registry.Gather() // sorted by name, then by topic
			f.must(err)
			if len(families) < 2 || len(families[1].GetMetric()) < 2 {
				return false
			}
			age = families[0].GetMetric()[0].GetGauge().GetValue()
			counts := families[1].GetMetric()
			return counts[0].GetGauge().GetValue() == want && counts[1].GetGauge().GetValue() == 0
		})
		return age
	}
	first := await("its own are counted", 3)
	f.append("pu")
	if age := await("new ones are added", 5); age <= first {
		t.Errorf("the age went from %v to %v", first, age)
	}
	f.must(f.discard(3))
	await("a discarded one is left out", 4)
	parks := func() bool { return len(b.Problems()[0].Effects) > 0 }
	if !parks() {
		t.Error("it does not say that keys are parked")
	}
	f.must(f.letters().Done(0, 6))
	await("the unpublishable ones outlast a redrive", 2)
	sandbox.Eventually(t, "their keys are no longer said to be parked", func() bool { return !parks() })
	admin, err := sarama.NewClusterAdmin(f.o.Kafka.Brokers, nil)
	f.must(err)
	defer admin.Close()
	f.must(admin.DeleteRecords(f.o.Topic, map[int32]int64{0: 6}))
	if age := await("expired ones are left out", 0); age != 0 {
		t.Errorf("the age is %v without a dead letter", age)
	}
}

func (f *fixture) letters() *publisher.Letters {
	l, err := publisher.OpenLetters(f.t.Context(), f.o.Kafka, f.o.Topic, deadletter.Group(f.o.Relay))
	f.must(err)
	f.t.Cleanup(func() { l.Close() })
	return l
}

func TestBacklogReadsEachDeadLetterOnce(t *testing.T) {
	t.Parallel()
	f := newFixture(t, "p")
	var cursor publisher.LetterCursor
	read := 0
	for _, more := range []string{"p", "", "pp"} {
		f.append(more)
		_, err := f.letters().Follow(t.Context(), 0, publisher.Place{Offset: -1}, &cursor, func(publisher.Letter) error {
			read++
			return nil
		})
		f.must(err)
	}
	if read != 4 {
		t.Errorf("4 dead letters took %d reads", read)
	}
}
