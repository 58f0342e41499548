package relay_test

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"outbox-relay/checkpoint"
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
		g.options.OpenStore = func() (checkpoint.Store, error) { return store, nil }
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
