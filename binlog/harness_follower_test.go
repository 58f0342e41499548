package binlog_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/testkit/sandbox"
)

const followerPatience = 90 * time.Second

// createApp creates app.o and a user with only the documented grants.
func createApp(t *testing.T, m *sandbox.MySQL) {
	t.Helper()
	onServer(t, m, "CREATE DATABASE app", "USE app", outboxTable, "CREATE USER minimal IDENTIFIED BY 'relay'",
		"GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO minimal", "GRANT SELECT ON app.o TO minimal")
}

// insertKeys commits one row of app.o for each key.
func insertKeys(t *testing.T, m *sandbox.MySQL, keys ...string) {
	t.Helper()
	for _, key := range keys {
		onServer(t, m, "INSERT INTO app.o(aggregate_id) VALUES ('"+key+"')")
	}
}

// follower uses a Reader of app.o as the relay does: it reads in the background, keeps a position, and retries the
// halts that allow it.
type follower struct {
	t       *testing.T
	options binlog.Options // Start, Place and Servers are the checkpoint
	metrics *prometheus.Registry
	reader  *binlog.Reader
	stop    func()

	moveInterval time.Duration // 0 for the usual one

	mu       sync.Mutex
	keys     []string
	halt     *binlog.SourceError
	halts    int
	caughtUp bool
}

// newFollower returns a follower, not yet started, at the latest position of the server.
func newFollower(t *testing.T, m *sandbox.MySQL) *follower {
	t.Helper()
	f := &follower{t: t, stop: func() {}, options: binlog.Options{
		Name: t.Name(), Tables: []catalog.TableName{{Schema: "app", Name: "o"}},
		Login:     mysqlconn.Login{User: "minimal", Password: func(context.Context) (string, error) { return "relay", nil }},
		Heartbeat: time.Second, Memory: 1 << 20, RowLimit: 1 << 20,
	}}
	f.options.Login.FilePositions = m.NoGTIDs()
	f.options.Start = serverState(t, m).Executed
	t.Cleanup(func() { f.stop() })
	return f
}

// start starts or restarts the follower from its checkpoint.
func (f *follower) start(servers ...*sandbox.MySQL) *follower {
	f.t.Helper()
	f.stop()
	f.metrics, f.halt, f.caughtUp = prometheus.NewRegistry(), nil, false
	o := f.options
	o.Start, o.Registerer = o.Start.Clone(), f.metrics
	for _, m := range servers {
		o.Addresses = append(o.Addresses, m.Addr())
	}
	var err error
	if f.reader, err = binlog.New(o); err != nil {
		f.t.Fatal(err)
	}
	binlog.SetMoveInterval(f.reader, cmp.Or(f.moveInterval, mysqlconn.MoveInterval))
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for f.step(ctx) {
			if f.halt != nil && backoff.Sleep(ctx, 100*time.Millisecond) != nil {
				return
			}
		}
	})
	f.stop = sync.OnceFunc(func() {
		cancel()
		running.Wait()
		f.reader.Close()
		if f.options.Servers, err = f.reader.Servers(f.options.Start); err != nil {
			f.t.Error(err)
		}
	})
	return f
}

// step takes one step and reports whether to go on.
func (f *follower) step(ctx context.Context) bool {
	tx, err := f.reader.Next(ctx)
	f.mu.Lock()
	defer f.mu.Unlock()
	if errors.As(err, &f.halt) {
		f.halts++
		return f.halt.Retry
	}
	if err != nil {
		if ctx.Err() == nil {
			f.t.Error(err)
		}
		return false
	}
	f.halt, f.caughtUp = nil, f.caughtUp || tx.CaughtUp
	if tx.Lost != nil {
		f.options.Start.Subtract(tx.Lost)
	}
	for _, r := range tx.Ranges {
		f.options.Start.AddRange(r)
		f.options.Place = binlog.Place{
			Server: f.reader.Status().ServerUUID, File: tx.File, Position: tx.Position, Last: tx.Last, Micros: tx.CommitMicros,
		}
	}
	for {
		var row binlog.Row
		more, err := tx.NextRow(&row)
		if err != nil {
			f.t.Error(err)
		}
		if !more {
			return true
		}
		f.keys = append(f.keys, string(row.Cells[1].Raw))
	}
}

// await waits for a condition, which may read the follower's fields.
func (f *follower) await(what string, condition func(binlog.Status) bool) {
	f.t.Helper()
	var s binlog.Status
	var state string
	if !sandbox.Within(followerPatience, func() bool {
		s = f.reader.Status()
		f.mu.Lock()
		defer f.mu.Unlock()
		state = fmt.Sprintf("keys %q, halt %v", f.keys, f.halt)
		return condition(s)
	}) {
		f.t.Fatalf("waiting for %s: %s, at %s, last error %v, warnings %v", what, state, s.Address, s.LastError, s.Warnings)
	}
}

// awaitKeys waits until exactly these keys have been read, over all restarts.
func (f *follower) awaitKeys(keys ...string) {
	f.t.Helper()
	f.await(fmt.Sprint("keys ", keys), func(binlog.Status) bool { return slices.Equal(f.keys, keys) })
}

func (f *follower) awaitReading(m *sandbox.MySQL) {
	f.t.Helper()
	f.await("a dump of "+m.Addr(), func(s binlog.Status) bool {
		return s.Connected && s.Address == m.Addr() && f.caughtUp && f.halt == nil
	})
}

func (f *follower) awaitPosition(set *gtid.Set) {
	f.t.Helper()
	f.await("position "+set.String(), func(binlog.Status) bool { return f.options.Start.Equal(set) })
}

func (f *follower) awaitHalt(reason binlog.Reason, text string) (halt *binlog.SourceError) {
	f.t.Helper()
	f.await("a halt with "+text, func(binlog.Status) bool {
		halt = f.halt
		return halt != nil && halt.Reason == reason && strings.Contains(halt.Error(), text)
	})
	return halt
}

// awaitStall waits for a transient error. There must have been no halt.
func (f *follower) awaitStall(text string) {
	f.t.Helper()
	f.await("a stall with "+text, func(s binlog.Status) bool {
		return f.halts == 0 && s.LastError != nil && strings.Contains(s.LastError.Error(), text)
	})
}

// awaitWarning waits for the only warning, and for its gauge.
func (f *follower) awaitWarning(check, text string) {
	f.t.Helper()
	f.await("a warning with "+text, func(s binlog.Status) bool {
		return len(s.Warnings) == 1 && strings.Contains(s.Warnings[0].Line(), text) && f.warningGauge(check) == 1
	})
}

func (f *follower) warningGauge(check string) float64 {
	families, err := f.metrics.Gather()
	if err != nil {
		f.t.Error(err)
	}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			if family.GetName() == "outbox_relay_source_warnings" && m.GetLabel()[0].GetValue() == check {
				return m.GetGauge().GetValue()
			}
		}
	}
	return 0
}

// staleText returns why the source is stale, or "".
func staleText(s binlog.Status) string {
	if s.Stale == nil {
		return ""
	}
	return s.Stale.Line()
}
