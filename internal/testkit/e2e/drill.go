package e2e

import (
	"context"
	"fmt"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// DrillOptions configure [FarBehind] and [Outage]. MySQL and Kafka are required; Outage kills the broker.
type DrillOptions struct {
	MySQL    *sandbox.MySQL
	Kafka    *sandbox.Kafka
	Build    Build
	Seed     uint64
	Progress Progress
}

// drill is a run that one connection to the source has to live through.
type drill struct {
	runner
	what string
}

func (d *drill) verify(ctx context.Context) error {
	connects := d.countLogged(sourceConnected)
	if connects != 1 {
		d.out.failf("%s: %d connections to the source, and one was enough", d.what, connects)
	}
	d.out.figure("fault", "%s", d.what)
	d.out.figure("connections to the source", "%d", connects)
	return d.compare(ctx, comparison{})
}

// FarBehind starts a relay with a position that lies a number of binlog files back, among other files that the
// server has to search.
func FarBehind(ctx context.Context, o DrillOptions, files int) (*Outcome, error) {
	d := &drill{what: fmt.Sprintf("a start %d binlogs behind", files)}
	startLate := func(ctx context.Context) error {
		for i := range files {
			if err := d.site.Insert(ctx, Row{Kind: kinds[i%len(kinds)], Key: fmt.Sprintf("far-%d", i%7)}); err != nil {
				return err
			}
			if _, err := d.site.DB.ExecContext(ctx, "FLUSH BINARY LOGS"); err != nil {
				return err
			}
		}
		return d.startRelay(ctx)
	}
	out := new(Outcome)
	return out, d.run(ctx, out, scenario{
		site: SiteOptions{MySQL: o.MySQL, Kafka: o.Kafka, Label: "far"}, build: o.Build, seed: o.Seed,
		disturb: startLate, drain: d.caughtUp, verify: d.verify,
	})
}

// Outage kills the broker for a while. The relay's window fills, and then it stops reading, so that the server has
// to keep a stream that nobody reads.
func Outage(ctx context.Context, o DrillOptions, length time.Duration) (*Outcome, error) {
	d := &drill{what: fmt.Sprintf("an outage of Kafka for %v", length)}
	outage := func(ctx context.Context) error {
		broker := o.Kafka.Broker(1)
		if err := broker.Kill(); err != nil {
			return err
		}
		for i := range outageBulks {
			if err := d.site.bulk(ctx, i); err != nil {
				return err
			}
		}
		if err := pause(ctx, length); err != nil {
			return err
		}
		return broker.Start(ctx)
	}
	out := new(Outcome)
	return out, d.run(ctx, out, scenario{
		site:  SiteOptions{MySQL: o.MySQL, Kafka: o.Kafka, Label: "outage", Config: "limits: {buffer: 1MiB}"},
		build: o.Build, seed: o.Seed, load: &Load{Rate: 20, Workers: 4},
		start: d.startConnected, disturb: outage, drain: d.caughtUp, verify: d.verify,
	})
}

// outageBulks are as many statements as fill the relay's window and all buffers on the way to it: about 5 MB each.
const outageBulks = 6

// bulk writes many rows in one statement.
func (s *Site) bulk(ctx context.Context, number int) error {
	return s.ExecMany(ctx, fmt.Sprintf("SET SESSION cte_max_recursion_depth = %d; "+
		"INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key) "+
		"WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < %[1]d) "+
		"SELECT 'order', CONCAT('bulk-', i %% 50), 'bulk', JSON_OBJECT('n', i, 'padding', REPEAT('x', 500)), "+
		"CONCAT('bulk-%d-', i) FROM n", bulkRows, number))
}
