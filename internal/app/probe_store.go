package app

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/mysqlstore"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/app/start"
	"outbox-relay/router"
)

// storeWatch implements standby.Store, and reads the checkpoint for the probes too. With the MySQL store it keeps a
// connection, which closes itself once the reads stop.
type storeWatch struct {
	cfg    *config.Config
	flags  setup.RunOptions
	tables []string // of the rules

	last atomic.Pointer[checkpoint.Checkpoint] // nil if none was found
	// current is set while the probes can read the store, and so keep last up to date.
	current atomic.Bool

	mu     sync.Mutex
	store  *mysqlstore.Store
	closer *time.Timer
}

func (w *storeWatch) read(ctx context.Context) (c *checkpoint.Checkpoint, err error) {
	if w.cfg.Checkpoint.Store == config.StoreMySQL {
		c, err = w.readFromMySQL(ctx)
	} else {
		c, err = setup.ReadCheckpoint(ctx, w.cfg)
	}
	if err == nil || errors.Is(err, checkpoint.ErrNotFound) {
		w.last.Store(c)
	}
	return c, err
}

func (w *storeWatch) Peek(ctx context.Context) (err error) {
	if !start.MaySkipRows(w.cfg) {
		_, err = w.read(ctx)
		return err
	}

	// This answer decides whether a takeover halts, so it comes from the store that the session would load. A run that
	// only prints starts from the Kafka run's checkpoint if it has none of its own.
	_, err = setup.ReadCheckpoint(ctx, w.flags.Identity(w.cfg))
	if w.flags.Sink == setup.SinkStdout && errors.Is(err, checkpoint.ErrNotFound) {
		_, err = setup.ReadCheckpoint(ctx, w.cfg)
	}
	return err
}

// Tables relies on what the probes and the checks have read. In poll mode, rows without a rule stay in their tables.
func (w *storeWatch) Tables(ctx context.Context) (_ []string, err error) {
	c := w.last.Load()
	if c == nil || w.cfg.Source.Polls() {
		return nil, nil
	}

	// The probe does not read the Kafka store, but a warning must end once the leader has dropped the table too.
	if slices.ContainsFunc(c.Tables, func(t string) bool { return !router.Watches(w.tables, t) }) {
		if c, err = w.read(ctx); c == nil {
			return nil, err
		}
	}
	return c.Tables, nil
}

// LastSave has a result only for the MySQL store, which each probe reads.
func (w *storeWatch) LastSave() (instance string, at time.Time) {
	if c := w.last.Load(); c != nil && w.current.Load() && w.cfg.Checkpoint.Store == config.StoreMySQL {
		return c.Instance, c.Time
	}
	return "", time.Time{}
}

func (w *storeWatch) readFromMySQL(ctx context.Context) (*checkpoint.Checkpoint, error) {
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
