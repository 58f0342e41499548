package app

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/mysqlstore"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
)

// storeWatch reads a standby's checkpoint again and again. With the MySQL store it keeps a connection, which closes
// itself once the reads stop.
type storeWatch struct {
	cfg  *config.Config
	last atomic.Pointer[checkpoint.Checkpoint] // nil if none was found
	// current is set while the probes can read the store, and so keep last up to date.
	current atomic.Bool

	mu     sync.Mutex
	store  *mysqlstore.Store
	closer *time.Timer
}

func (w *storeWatch) read(ctx context.Context) (c *checkpoint.Checkpoint, err error) {
	if w.cfg.Checkpoint.Store == config.StoreMySQL {
		c, err = w.peek(ctx)
	} else {
		c, err = setup.ReadCheckpoint(ctx, w.cfg)
	}
	if err == nil || errors.Is(err, checkpoint.ErrNotFound) {
		w.last.Store(c)
	}
	return c, err
}

// lastSave implements wiring.Relay.Peeked.
func (w *storeWatch) lastSave() (instance string, at time.Time) {
	if c := w.last.Load(); c != nil && w.current.Load() {
		return c.Instance, c.Time
	}
	return "", time.Time{}
}

func (w *storeWatch) peek(ctx context.Context) (*checkpoint.Checkpoint, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.store != nil && !w.closer.Stop() {
		w.store.Close()
		w.store = nil
	}
	if w.store == nil {
		store, err := mysqlstore.Open(setup.MySQLOptions(w.cfg))
		if err != nil {
			return nil, err
		}
		w.store = store
	}
	store := w.store
	c, err := store.Peek(ctx)
	w.closer = time.AfterFunc(3*w.cfg.Source.Heartbeat, func() { store.Close() })
	return c, err
}

// renew makes the next read choose a server and log in again.
func (w *storeWatch) renew() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.store != nil {
		w.closer.Stop()
		w.store.Close()
		w.store = nil
	}
}
