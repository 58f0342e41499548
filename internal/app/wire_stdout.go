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

// memoryStore keeps a dry run's position until the process ends.
type memoryStore struct {
	name    string
	encoded atomic.Pointer[[]byte]
}

func (m *memoryStore) Load(context.Context) (*checkpoint.Checkpoint, error) {
	encoded := m.encoded.Load()
	if encoded == nil {
		return nil, checkpoint.ErrNotFound
	}
	return checkpoint.Unmarshal(*encoded, m.name)
}

func (m *memoryStore) Save(_ context.Context, c *checkpoint.Checkpoint) error {
	encoded, err := checkpoint.Marshal(c)
	if err == nil {
		m.encoded.Store(&encoded)
	}
	return err
}

func (*memoryStore) Close() error { return nil }

// noLease lets a dry run proceed without a lock on the server.
type noLease struct{}

func (noLease) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func (noLease) State() lease.State { return lease.State{Held: true, Term: 1} }

func (noLease) Changed() <-chan struct{} { return nil }

// wireStdout sets the checkpoint store and the sink of a run that prints its records.
func wireStdout(o *relay.Options, cfg, identity *config.Config, flags setup.RunOptions) {
	log := o.Logger
	if flags.DryRun {
		o.Lease = noLease{}
	}
	o.OpenStore = func() (store checkpoint.Store, err error) {
		if flags.DryRun {
			store = &memoryStore{name: identity.Name}
		} else {
			store, err = setup.OpenStore(identity, log)
		}
		if err != nil {
			return nil, err
		}
		return &seededStore{Store: store, name: identity.Name, seed: cfg}, nil
	}
	//nolint:unparam // the signature is that of Options.OpenSink
	o.OpenSink = func(h sink.Hooks, _ prometheus.Registerer) (sink.Sink, error) {
		return stdout.New(flags.Stdout, h.Acked), nil
	}
}
