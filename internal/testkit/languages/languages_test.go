package languages

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

const (
	orders    = 200
	committed = 180 // every tenth order exceeds the credit limit
)

func TestExamples(t *testing.T) {
	if !*built {
		t.Skip(`run "make examples"`)
	}
	m := startMySQL(t)
	for _, e := range examples {
		t.Run(e.name, func(t *testing.T) {
			t.Parallel()
			invoices := invoiceThroughCrashes(t, newShop(t, m, e), e, e.dir())
			if invoices != committed {
				t.Errorf("%d orders have %d invoices", committed, invoices)
			}
		})
		// Not in parallel, because it makes the server read-only.
		t.Run(e.name+"_through_maintenance", func(t *testing.T) { invoiceThroughMaintenance(t, newShop(t, m, e), e) })
		t.Run(e.name+"_without_deduplication", func(t *testing.T) {
			t.Parallel()
			invoices := invoiceThroughCrashes(t, newShop(t, m, e), e, e.withoutDeduplication(t))
			if invoices <= committed {
				t.Error("no order was invoiced twice, so the scenario does not test deduplication")
			}
		})
	}
	for name, write := range generators {
		t.Run("kafka_python_after_"+name, func(t *testing.T) {
			t.Parallel()
			readWithoutCodecs(t, m, write)
		})
	}
	t.Run("contract", func(t *testing.T) {
		t.Parallel()
		bin := t.TempDir()
		sandbox.Require(t, os.Symlink(relayBinary(t), filepath.Join(bin, "outbox-relay")))
		run(t, shell(python.dir(), ".venv/bin/pytest",
			"PATH="+bin+":"+os.Getenv("PATH"), "DATABASE_URL="+fmt.Sprintf(python.databaseURL, m.Addr(), "shop")))
	})
}

// invoiceThroughCrashes places the orders, and kills the relay and the consumer once each. It checks that every
// committed order is invoiced, and returns the number of invoices.
func invoiceThroughCrashes(t *testing.T, s *shop, e example, consumerDir string) int {
	// The first run stores a checkpoint. The second does not advance it, so its kill repeats records.
	run(t, s.relay("run", "--until-caught-up", "--timeout", "5m"))
	relay := start(t, s.relay("run", "--set", "checkpoint.interval=1h"))
	consumer := start(t, shell(consumerDir, e.consumer, s.env...))
	run(t, shell(e.dir(), e.writer+" "+totals(1, orders/2), s.env...))
	await(t, consumer, "the first half is invoiced", func() bool { return s.count("invoices") >= committed/2 })
	relay.Kill()
	run(t, shell(e.dir(), e.writer+" "+totals(orders/2+1, orders), s.env...))

	// The lock holds the consumer between its inbox row and its invoice. If it had committed that row or the offset
	// already, the kill would lose the invoice.
	lock, err := s.db.Conn(t.Context())
	sandbox.Require(t, err)
	defer lock.Close()
	_, err = lock.ExecContext(t.Context(), "LOCK TABLES invoices READ")
	sandbox.Require(t, err)
	run(t, s.relay("run", "--until-caught-up", "--timeout", "5m"))
	await(t, consumer, "an invoice waits for the lock", func() bool {
		return s.count("performance_schema.processlist WHERE db = DATABASE() AND state LIKE '%metadata lock'") > 0
	})
	if g := s.traceGroup(); g.Passed || g.Stopped || g.Lag != nil && *g.Lag == 0 {
		t.Errorf("trace shows %+v before the consumer has committed", g)
	}
	consumer.Kill()
	_, err = lock.ExecContext(t.Context(), "UNLOCK TABLES")
	sandbox.Require(t, err)

	records := s.records()
	consumer = start(t, shell(consumerDir, e.consumer, s.env...))
	s.awaitOffsets(consumer, records)
	if g := s.traceGroup(); !g.Passed || g.Stopped || *g.Lag != 0 {
		t.Errorf("trace shows %+v after the consumer has committed", g)
	}
	sandbox.Require(t, consumer.Cmd.Process.Signal(syscall.SIGTERM))
	sandbox.Eventually(t, "trace shows that the group has stopped", func() bool {
		g := s.traceGroup()
		return g.Stopped && g.Passed
	})
	if records <= committed {
		t.Errorf("%d records: the killed relay repeated none", records)
	}
	for _, rows := range []string{
		"orders", "outbox_events", "orders WHERE (id, total) IN (SELECT order_id, total FROM invoices)",
	} {
		if got := s.count(rows); got != committed {
			t.Errorf("%s: %d rows, want %d", rows, got, committed)
		}
	}
	invoices := s.count("invoices")
	t.Logf("%d orders, %d committed, %d records, %d invoices", orders, committed, records, invoices)
	return invoices
}

// totals returns the writer's arguments for a range of orders.
func totals(first, last int) string {
	var words []string
	for n := first; n <= last; n++ {
		total := n
		if n%10 == 0 {
			total += 5000
		}
		words = append(words, strconv.Itoa(total))
	}
	return strings.Join(words, " ")
}
