package relay_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/filestore"
	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/relay"
	"outbox-relay/relay/stdout"
	"outbox-relay/router"
)

// An embedded relay reads one table until it has caught up. Its sink writes JSON lines; package kafkasink has the
// sinks for Kafka.
func Example() {
	address, stop := kittest.ExampleMySQL( // your server
		"CREATE DATABASE shop",
		"CREATE TABLE shop.outbox (id INT PRIMARY KEY, payload JSON)",
		`INSERT INTO shop.outbox VALUES (42, '{"total": 99}')`,
	)
	defer stop()
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	dir, err := os.MkdirTemp("", "relay") // a real relay keeps this directory
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)

	routes, err := router.New(router.Options{Rules: []router.Rule{
		{Table: "shop.outbox", Preset: "none", Topic: "orders", Key: "{id}", Value: "{payload}"},
	}})
	if err != nil {
		panic(err)
	}

	const name = "orders"
	login, addresses := binlog.Login{User: "root", Timeout: time.Minute}, []string{address}
	log := slog.New(slog.DiscardHandler)
	var lines bytes.Buffer
	r, err := relay.New(relay.Options{
		Name: name, Tables: []string{"shop.outbox"}, Router: routes, Logger: log, UntilCaughtUp: true,
		SaveInterval: time.Second, Heartbeat: 5 * time.Second, DrainTimeout: 20 * time.Second, MaxInFlight: 10_000,

		Lease: relay.NewMySQLLease(relay.LeaseOptions{Name: name, Login: login, Addresses: addresses, Logger: log}),
		OpenStore: func() (checkpoint.Store, error) {
			return filestore.Open(filestore.Options{Name: name, Path: filepath.Join(dir, "checkpoint")})
		},
		FirstPosition: func(ctx context.Context) (*gtid.Set, error) {
			return binlog.FirstPosition(ctx, binlog.StartOptions{
				Name: name, Login: login, Addresses: addresses, Start: "earliest",
			})
		},
		OpenSource: func(start *gtid.Set, hooks relay.SourceHooks, reg prometheus.Registerer) (relay.Source, error) {
			return binlog.New(binlog.Options{
				Name: name, Login: login, Addresses: addresses, Start: start, Registerer: reg,
				Tables: []binlog.TableName{{Schema: "shop", Name: "outbox"}},
				Memory: 4 << 20, RowLimit: 1 << 20, SpoolDir: dir, SpoolLimit: 1 << 30,
				Columns: hooks.Columns, Servers: hooks.Servers, Place: hooks.Place,
				BeforeWait: hooks.BeforeWait, Allowed: hooks.Allowed, Lost: hooks.Lost,
			})
		},
		OpenSink: func(hooks relay.SinkHooks, _ prometheus.Registerer) (relay.Sink, error) {
			return lineSink{stdout.New(&lines, hooks.Acked)}, nil
		},
	})
	if err != nil {
		panic(err)
	}
	if err := r.Run(ctx); err != nil {
		panic(err)
	}

	var record struct{ Topic, Key, Value string }
	if err := json.Unmarshal(lines.Bytes(), &record); err != nil {
		panic(err)
	}
	fmt.Println(record.Topic, record.Key, record.Value)
	// Output: orders 42 {"total": 99}
}

// lineSink completes a relay.Sink.
type lineSink struct{ *stdout.Sink }

func (lineSink) Stats() relay.SinkStats { return relay.SinkStats{} }

// Refuse applies the poison policy at once, because no earlier record waits for a broker.
func (lineSink) Refuse(_ context.Context, _ *router.Record, _ uint64, p *relay.Poison) error {
	return p
}
