package relay_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/support/async"
	"outbox-relay/relay"
)

// hangingStore blocks the next save until its context ends, once hang is set.
type hangingStore struct {
	checkpoint.Store

	hang atomic.Bool
}

func (s *hangingStore) Save(ctx context.Context, c *checkpoint.Checkpoint) error {
	if s.hang.Swap(false) {
		<-ctx.Done()
		return ctx.Err()
	}
	return s.Store.Save(ctx, c)
}

func TestASaveThatEndsWithItsSessionIsNoFailure(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		var log bytes.Buffer
		store := &hangingStore{Store: handle{g.place}}
		g.options.Logger = slog.New(slog.NewTextHandler(&log, nil))
		g.output.Store = func() (checkpoint.Store, error) { return store, nil }
		g.start()
		store.hang.Store(true)
		g.source.foreign(t, 11, true)
		after(interval)
		if store.hang.Load() {
			t.Fatal("no save has begun")
		}
		g.lease.lose() // so that the stop does not wait for the save
		after(interval)
		g.mustStop()
		if strings.Contains(log.String(), "cannot save the checkpoint") {
			t.Errorf("the log has:\n%s", &log)
		}
	})
}

// This test uses the real clock, because a fake one stands still while a goroutine waits for a mutex.
func TestAStopDoesNotWaitForAPeriodicSaveToASilentStore(t *testing.T) {
	t.Parallel()
	g := newRig(t)
	g.options.SaveInterval, g.options.DrainTimeout = 10*time.Millisecond, 100*time.Millisecond
	waiting := make(chan struct{}, 1)
	g.output.Store = func() (checkpoint.Store, error) { return silentStore{handle{g.place}, waiting}, nil }
	r, err := relay.New(g.options)
	if err != nil {
		t.Fatal(err)
	}

	ctx, stop := context.WithCancel(t.Context())
	go func() {
		<-waiting
		stop()
	}()
	g.source.enqueue(t, 11, &binlog.Transaction{CaughtUp: true})
	if err := r.Run(ctx); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, relay.ErrFrozen) {
		t.Errorf("want the timeout of the last save, got %v", err)
	}
}

// silentStore stores the first checkpoint. Every later save signals waiting, and blocks until its context ends.
type silentStore struct {
	handle
	waiting chan struct{}
}

func (s silentStore) Save(ctx context.Context, c *checkpoint.Checkpoint) error {
	if s.set() == "" {
		return s.handle.Save(ctx, c)
	}
	async.Notify(s.waiting)
	<-ctx.Done()
	return ctx.Err()
}
