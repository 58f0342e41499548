package app

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/sink/stdout"
	"outbox-relay/relay"
)

// stdoutTarget returns the target of a run that only prints. Nothing can be read back, so it has only an Output.
func (a assembly) stdoutTarget() relay.Target {
	return relay.Target{Type: relay.TypeStdout, Output: stdoutOutput{a}}
}

// stdoutOutput implements relay.Output.
type stdoutOutput struct{ assembly }

func (o stdoutOutput) OpenStore() (_ checkpoint.Store, err error) {
	if o.cfg.Source.Polls() { // this run marks no rows, so it has no progress to store
		return modeStore{&memoryStore{name: o.cfg.Name}, o.cfg, o.flags}, nil
	}

	store := &seededStore{name: o.identity.Name, seed: o.cfg}
	if o.flags.DryRun {
		store.Store = &memoryStore{name: o.identity.Name}
	} else if store.Store, err = setup.OpenStore(o.identity, o.log); err != nil {
		return nil, err
	}
	return modeStore{store, o.cfg, o.flags}, nil
}

func (o stdoutOutput) OpenSink(_ checkpoint.Store, hooks sink.Hooks, _ prometheus.Registerer) (sink.Sink, error) {
	return stdout.New(o.flags.Stdout, hooks.Acked), nil
}

// seededStore is the store of a run that only prints. Until that run has saved a checkpoint of its own, Load returns a
// copy of the Kafka run's checkpoint. It never writes to the Kafka run's store.
type seededStore struct {
	checkpoint.Store

	name  string         // the name under which this run's checkpoint is stored
	seed  *config.Config // the configuration of the Kafka run
	saved atomic.Bool
}

func (s *seededStore) Load(ctx context.Context) (*checkpoint.Checkpoint, error) {
	c, err := s.Store.Load(ctx)
	if errors.Is(err, checkpoint.ErrNotFound) && !s.saved.Load() {
		if c, err = setup.ReadCheckpoint(ctx, s.seed); err == nil {
			c.Paused, c.Marking = time.Time{}, nil // the pause and the cleanup belong to the Kafka run
		}
	}
	if err != nil {
		return nil, err
	}
	c.Name = s.seed.Name
	return c, nil
}

func (s *seededStore) Save(ctx context.Context, c *checkpoint.Checkpoint) error {
	own := *c
	own.Name = s.name
	if err := s.Store.Save(ctx, &own); err != nil {
		return err
	}
	s.saved.Store(true)
	return nil
}

// noLease lets a dry run proceed without a lock on the server.
type noLease struct{}

func (noLease) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func (noLease) State() lease.State { return lease.State{Held: true, Term: 1} }

func (noLease) Changed() <-chan struct{} { return nil }
