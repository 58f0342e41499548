package relay_test

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/testkit/instructions"
	"outbox-relay/internal/testkit/scripted"
	"outbox-relay/relay"
	"outbox-relay/router"
)

func TestInstructionsOfAPublishedRow(t *testing.T) {
	t.Parallel()
	instructions.Check(t,
		instructions.Bound{Benchmark: "BenchmarkPublish", Most: 3200},
		instructions.Bound{Benchmark: "BenchmarkPublishAlone", Most: 3200})
}

// The test is not parallel, because it counts what the process allocates.
func TestCountingARowThatWasCommittedAloneAllocatesNothing(t *testing.T) {
	const runs = 1000
	with, alone := testing.AllocsPerRun(runs, publisher(t, false)), testing.AllocsPerRun(runs, publisher(t, true))
	if alone > with {
		t.Errorf("%v allocations for a row that is alone, and %v for another row", alone, with)
	}
}

// isolatingSink makes the session check each record for a stall, as it does with Kafka.
type isolatingSink struct{ idleSink }

func (*isolatingSink) Isolator() sink.Isolator { return nil }

// BenchmarkPublish routes a small row and enqueues it in a sink that does nothing.
func BenchmarkPublish(b *testing.B) { benchmarkPublish(b, false) }

// BenchmarkPublishAlone does the same with a row that was committed alone.
func BenchmarkPublishAlone(b *testing.B) { benchmarkPublish(b, true) }

func benchmarkPublish(b *testing.B, alone bool) {
	publish := publisher(b, alone)
	b.ReportAllocs()
	for b.Loop() {
		publish()
	}
}

// publisher returns a function that publishes the same row at each call.
func publisher(tb testing.TB, alone bool) func() {
	routes, err := router.New(router.Options{Rules: []router.Rule{{Table: "app.outbox_events"}}})
	if err != nil {
		tb.Fatal(err)
	}
	source := &scripted.Source{
		OpenSource: func(*gtid.Set, binlog.Hooks, prometheus.Registerer) (binlog.TransactionReader, error) {
			return newSource(), nil
		},
	}
	output := &scripted.Output{
		Sink: func(sink.Hooks, prometheus.Registerer) (sink.Sink, error) { return &isolatingSink{}, nil },
	}
	o := relay.Options{
		Name: "orders", Instance: "one", Router: routes, Lease: newLease(),
		Source: source, Target: relay.Target{Output: output, Isolation: &relay.Isolation{}},
		SaveInterval: interval, Heartbeat: time.Second, DrainTimeout: time.Second, MaxInFlight: 100,
	}
	row := binlog.Row{Table: outboxColumns}
	for _, text := range []string{"1", "order", "key", "created", "{}"} {
		row.Cells = append(row.Cells, event.Cell{State: event.CellValue, Raw: []byte(text)})
	}
	publish, err := relay.OpenPump(o, uuid+":11", row, alone)
	if err != nil {
		tb.Fatal(err)
	}
	ctx := tb.Context()
	return func() {
		if enqueued, err := publish(ctx, 1); !enqueued {
			tb.Fatal("the row was not enqueued: ", err)
		}
	}
}
