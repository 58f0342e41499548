package edit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/kafkastore"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/status/stored"
	"outbox-relay/internal/support/async"
)

// leaseTimeout is how long an Editor waits for the source.
const leaseTimeout = 15 * time.Second

// Editor changes a checkpoint for an operator. It holds the leader lease, so that no relay of the name can run.
type Editor struct {
	store   removableStore
	lease   lease.Lease // nil when offline
	release func()
	damaged bool // as found by Load
}

type removableStore interface {
	checkpoint.Store
	Remove(context.Context) error
}

// overwriter is a store that can replace a damaged checkpoint in one step.
type overwriter interface {
	Overwrite(context.Context, *checkpoint.Checkpoint) error
}

// Open opens the store and, unless offline, takes the lease. It fails if a relay is running.
func Open(ctx context.Context, cfg *config.Config, offline bool) (*Editor, error) {
	s, err := setup.OpenStore(cfg, nil)
	if errors.Is(err, checkpoint.ErrHeld) {
		return nil, fmt.Errorf("a relay called %q runs: %s; stop it first", cfg.Name, err.Error()) // without the hint
	}
	if err != nil {
		return nil, err
	}
	e := &Editor{store: s.(removableStore), release: func() {}}
	if !offline {
		if err := e.takeLease(ctx, cfg); err != nil {
			return nil, errors.Join(err, e.Close())
		}
	}
	return e, nil
}

// Close releases the store and the lease.
func (e *Editor) Close() error {
	defer e.release()
	return e.store.Close()
}

func (e *Editor) takeLease(ctx context.Context, cfg *config.Config) error {
	login := setup.Login(cfg)
	login.Program += " checkpoint"
	e.lease = lease.New(setup.LeaseOptions(cfg, login, slog.New(slog.DiscardHandler)))
	ctx, cancel := context.WithCancelCause(ctx)
	e.release = async.Start(ctx, func(ctx context.Context) { cancel(e.lease.Run(ctx)) })
	timeout := time.After(leaseTimeout)
	cause := errors.New("the source does not respond")
	for {
		changed := e.lease.Changed()
		switch s := e.lease.State(); {
		case s.Held:
			return nil
		case s.Other:
			return fmt.Errorf("a relay called %q runs and holds the leader lease; stop it first", cfg.Name)
		case s.Err != nil:
			cause = s.Err
		}
		select {
		case <-changed:
			continue
		case <-ctx.Done():
			cause = context.Cause(ctx)
		case <-timeout:
		}
		return fmt.Errorf("cannot check whether a relay of this name is running (--offline skips this): %w", cause)
	}
}

// checkLease fails if a relay may have run since Open, for example while a prompt was waiting.
func (e *Editor) checkLease() error {
	if e.lease == nil {
		return nil
	}
	if s := e.lease.State(); !s.Held || s.Term != 1 {
		return errors.New("lost the leader lease, so nothing was changed; run the command again")
	}
	return nil
}

// Load returns the stored checkpoint. Call it before Save.
func (e *Editor) Load(ctx context.Context) (*checkpoint.Checkpoint, error) {
	c, err := e.store.Load(ctx)
	e.damaged = errors.Is(err, checkpoint.ErrDamaged)
	return c, err
}

// Save stores c, also over a damaged checkpoint.
func (e *Editor) Save(ctx context.Context, c *checkpoint.Checkpoint) error {
	if err := e.checkLease(); err != nil {
		return err
	}
	if err := e.save(ctx, c); err != nil {
		return err
	}
	e.awaitVisible(ctx)
	return nil
}

func (e *Editor) save(ctx context.Context, c *checkpoint.Checkpoint) error {
	if !e.damaged {
		return e.store.Save(ctx, c)
	}
	if s, ok := e.store.(overwriter); ok {
		return s.Overwrite(ctx, c)
	}
	if err := e.store.Remove(ctx); err != nil {
		return err
	}
	if err := e.store.Save(ctx, c); err != nil {
		return fmt.Errorf("there is no checkpoint now, so repeat this command before you start the relay: %w", err)
	}
	return nil
}

// Remove deletes the checkpoint.
func (e *Editor) Remove(ctx context.Context) error {
	if err := e.checkLease(); err != nil {
		return err
	}
	if err := e.store.Remove(ctx); err != nil {
		return err
	}
	e.awaitVisible(ctx)
	return nil
}

// awaitVisible waits until the next command can read a change. Kafka confirms a commit before it has written the
// transaction's marker, and Load waits for that.
func (e *Editor) awaitVisible(ctx context.Context) {
	if s, ok := e.store.(*kafkastore.Store); ok {
		_, _ = s.Load(ctx) // the change is durable either way
	}
}

// ResolvePosition returns what a typed position means on the first writable server of the source, or else on a
// read-only one, and the state of that server. A *binlog.SourceError means that the position is not valid there.
func ResolvePosition(
	ctx context.Context, cfg *config.Config, typed *gtid.Set,
) (position *gtid.Set, found *binlog.Server, err error) {
	position, found, err = findPosition(ctx, cfg, func(c *binlog.Conn, s *binlog.Server) (*gtid.Set, error) {
		return c.Resolve(ctx, s, typed)
	})
	return cmp.Or(position, typed), found, err
}

// findPosition returns the result of find on the first writable server of the source, or else on a read-only one.
func findPosition(
	ctx context.Context, cfg *config.Config, find func(*binlog.Conn, *binlog.Server) (*gtid.Set, error),
) (position *gtid.Set, found *binlog.Server, err error) {
	err = setup.OnSource(ctx, cfg, func(c *binlog.Conn) error {
		s, err := c.Server(c.Login().Address)
		if err != nil {
			return err
		}
		resolved, err := find(c, s)
		if err != nil {
			return err
		}
		c.ReadClock(ctx, s)
		position, found = resolved, s
		if s.ReadOnly {
			return errors.New("read-only")
		}
		return nil
	})
	if found == nil {
		return nil, nil, err
	}
	return position, found, nil
}

// DismissStopped removes a problem from a stopped relay's checkpoint.
func DismissStopped(ctx context.Context, cfg *config.Config, id string) error {
	editor, err := Open(ctx, cfg, false)
	if err != nil {
		return fmt.Errorf("nothing was dismissed: no relay responds at http.address, and %w", err)
	}
	defer editor.Close()
	c, err := editor.Load(ctx)
	if err != nil {
		return err
	}
	if !stored.Dismiss(c, id) {
		return fmt.Errorf("nothing was dismissed: no possible loss has the id %q; see outbox-relay checkpoint show; "+
			"other problems, such as dead letters, end with outbox-relay fix while the relay runs", id)
	}
	c.FencingToken++ // an instance that was frozen during a save must not undo this
	return editor.Save(ctx, c)
}
