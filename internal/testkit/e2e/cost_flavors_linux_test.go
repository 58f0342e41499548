package e2e_test

import (
	"flag"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

var flavorRows = flag.Int("flavor-rows", 200_000, "rows for each server in BenchmarkFlavors")

// BenchmarkFlavors drains the same backlog from each kind of server in turn, once per iteration. Each row is its own
// transaction, because the flavors differ only in their work per transaction.
func BenchmarkFlavors(b *testing.B) {
	type contestant struct {
		name    string
		options sandbox.MySQLOptions
		site    *e2e.Site
		cpu     []time.Duration
		rss     int
	}
	all := []*contestant{{name: "8.4", options: sandbox.MySQLOptions{Version: "8.4"}}}
	for _, flavor := range sandbox.Flavors {
		all = append(all, &contestant{name: string(flavor), options: flavor.Options()})
	}
	for _, c := range all {
		c.options.Args = append(c.options.Args, "--sync-binlog=0", "--innodb-flush-log-at-trx-commit=0")
		c.site = siteWithBacklog(b, sandbox.RunMySQL(b, c.options))
	}
	for b.Loop() {
		for _, c := range all {
			r, err := c.site.Start(b.Context(), e2e.RelayOptions{Checkpoint: filepath.Join(b.TempDir(), "checkpoint")})
			noError(b, err)
			noError(b, c.site.WaitRelayed(b.Context(), r))
			rss, err := sandbox.PeakMemory(r.Pid())
			noError(b, err)
			_, _, err = r.Stop(b.Context())
			noError(b, err)
			c.cpu, c.rss = append(c.cpu, r.CPUTime()), max(c.rss, rss)
		}
	}
	median := func(c *contestant) float64 { return slices.Sorted(slices.Values(c.cpu))[len(c.cpu)/2].Seconds() }
	for _, c := range all {
		b.Logf("%-14s %.2f µs per row, %.2f×, peak RSS %d MiB; runs: %v",
			c.name, median(c)*1e6/float64(*flavorRows), median(c)/median(all[0]), c.rss>>20, c.cpu)
	}
}

func siteWithBacklog(b *testing.B, m *sandbox.MySQL) *e2e.Site {
	s, err := e2e.NewSite(b.Context(),
		e2e.SiteOptions{MySQL: m, Kafka: sandbox.SharedKafka(b), Label: "cost"})
	noError(b, err)
	b.Cleanup(func() { s.Close() })
	noError(b, m.Exec(b.Context(), "USE "+s.Database(), `CREATE PROCEDURE backlog(n INT) WHILE n > 0 DO
  INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key)
  VALUES ('order', n % 1000, 'Placed', JSON_OBJECT('n', n, 'text', REPEAT('x', 200)), n);
  SET n = n - 1;
END WHILE`, fmt.Sprintf("CALL backlog(%d)", *flavorRows)))
	return s
}
