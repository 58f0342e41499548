package e2e_test

import (
	"context"
	"flag"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

var largeRows = flag.Int("large-rows", 0, "sent rows in the larger table of TestLargeTableBenchmark")

// application inserts a row every 5 ms and rolls back some, while a migration alters the table every two seconds.
type application struct {
	slowest atomic.Int64 // INSERT, in nanoseconds
	stop    func()
}

func (s *largeSite) startApplication() *application {
	a := &application{}
	repeat := func(pause time.Duration, work func(ctx context.Context, n int) error) (stop func()) {
		return async.Start(s.t.Context(), func(ctx context.Context) {
			for n := 0; backoff.Sleep(ctx, pause) == nil; n++ {
				if err := work(ctx, n); err != nil && ctx.Err() == nil {
					s.t.Error(err)
				}
			}
		})
	}
	stopInserts := repeat(5*time.Millisecond, func(ctx context.Context, n int) error {
		tx, err := s.DB.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		began := time.Now()
		if _, err := tx.ExecContext(ctx, s.insertion("live", fmt.Sprint("live ", n))); err != nil {
			return err
		}
		a.slowest.Store(max(a.slowest.Load(), int64(time.Since(began))))
		if n%17 == 0 {
			return nil
		}
		return tx.Commit()
	})
	stopMigrations := repeat(2*time.Second, func(ctx context.Context, n int) error {
		change := fmt.Sprintf("ALTER payload SET DEFAULT '%d'", n)
		if n%4 == 0 && n < 240 { // a table takes at most 64 of these
			change = fmt.Sprintf("ADD COLUMN added_%d INT", n)
		}
		_, err := s.DB.ExecContext(ctx, "ALTER TABLE big "+change+", ALGORITHM = INSTANT")
		return err
	})
	a.stop = func() {
		stopInserts()
		stopMigrations()
	}
	return a
}

// during logs how long some work took, and the slowest INSERT meanwhile.
func (a *application) during(t *testing.T, what string, work func()) {
	t.Helper()
	a.slowest.Store(0)
	took := sandbox.Stopwatch()
	work()
	t.Logf("%-18s %6.1f s, slowest INSERT %4d ms", what, took().Seconds(), time.Duration(a.slowest.Load()).Milliseconds())
}

// measureFirstStart returns the time from the start of a relay to its first record.
func measureFirstStart(t *testing.T, rows int) (first time.Duration) {
	t.Helper()
	var scan time.Duration
	s := newLargeSite(t, largeTable{rows: rows, randomKeys: true}, e2e.SiteOptions{})
	s.exec("SET GLOBAL slow_query_log = OFF")
	for range 2 { // the first one loads the table
		took := sandbox.Stopwatch()
		s.expect("SELECT COUNT(*) FROM big WHERE status = 'PENDING'", fmt.Sprint(unsentRows))
		scan = took()
	}
	app := s.startApplication()
	defer app.stop()
	app.during(t, "without the relay", func() { time.Sleep(6 * time.Second) })
	app.during(t, "first start", func() {
		took := sandbox.Stopwatch()
		s.relay = start(t, s.Site, s.options)
		waitStatus(t, s.relay, "it has published", func(st status.Status) bool { return !st.LastAckedAt.IsZero() })
		first = took()
		awaitEndOfSnapshot(t, s.relay)
	})
	s.awaitUnsent()
	peak, err := sandbox.PeakMemory(s.relay.Pid())
	sandbox.Require(t, err)
	t.Logf("%d rows: first record after %.2f s, %.1f times a COUNT(*) of %.2f s; peak memory %d MiB",
		rows, first.Seconds(), first.Seconds()/scan.Seconds(), scan.Seconds(), peak>>20)
	command := func(args ...string) func() {
		return func() {
			out, err := s.relay.Command(t.Context(), args...)
			if err != nil || out.Code != 0 {
				t.Logf("%s: %+v, %v", args[0], out, err)
			}
		}
	}
	for _, name := range []string{"trace", "verify", "watch"} {
		app.during(t, name, command(s.commands()[name]...))
	}
	stop(t, s.relay)
	s.hideARow()
	app.during(t, "fix", command("fix", "--yes"))
	return first
}

func TestLargeTableBenchmark(t *testing.T) {
	if *largeRows == 0 {
		t.Skip("set -large-rows")
	}
	var times [2]time.Duration
	for i, rows := range []int{*largeRows / 10, *largeRows} {
		t.Run(fmt.Sprint(rows), func(t *testing.T) { times[i] = measureFirstStart(t, rows) })
	}
	t.Logf("ten times the rows take %.1f times as long", times[1].Seconds()/times[0].Seconds())
}
