package relay_test

import (
	"context"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/kafka/stall"
	"outbox-relay/internal/testkit/instructions"
	"outbox-relay/relay"
	"outbox-relay/router"
)

func TestInstructionsOfAPublishedRow(t *testing.T) {
	t.Parallel()
	instructions.Check(t, instructions.Bound{Benchmark: "BenchmarkPublish", Most: 3200})
}

// isolatingSink makes the session check each record for a stall, as it does with Kafka.
type isolatingSink struct{ sink }

func (*isolatingSink) Isolator() stall.Sink { return nil }

// BenchmarkPublish routes a small row and enqueues it in a sink that does nothing.
func BenchmarkPublish(b *testing.B) {
	routes, err := router.New(router.Options{Rules: []router.Rule{{Table: "app.outbox_events"}}})
	if err != nil {
		b.Fatal(err)
	}
	o := relay.Options{
		Name: "orders", Instance: "one", Router: routes, Isolation: &relay.Isolation{},
		OpenStore: new(place).open, Lease: newLease(),
		SaveInterval: interval, Heartbeat: time.Second, DrainTimeout: time.Second, MaxInFlight: 100,
	}
	o.FirstPosition = func(context.Context) (*gtid.Set, error) { return &gtid.Set{}, nil }
	o.OpenSink = func(relay.SinkHooks, prometheus.Registerer) (relay.Sink, error) { return &isolatingSink{}, nil }
	o.OpenSource = func(*gtid.Set, relay.SourceHooks, prometheus.Registerer) (relay.Source, error) {
		return newSource(), nil
	}
	row := binlog.Row{Table: outboxColumns}
	for _, text := range []string{"1", "order", "key", "created", "{}"} {
		row.Cells = append(row.Cells, event.Cell{State: event.CellValue, Raw: []byte(text)})
	}
	publish, err := relay.OpenPump(o, uuid+":11", row)
	if err != nil {
		b.Fatal(err)
	}
	ctx := b.Context()
	b.ReportAllocs()
	for b.Loop() {
		if enqueued, err := publish(ctx, 1); !enqueued {
			b.Fatal("the row was not enqueued: ", err)
		}
	}
}
