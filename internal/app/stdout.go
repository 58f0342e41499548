package app

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/relay"
	"outbox-relay/relay/stdout"
	"outbox-relay/router"
)

// ForStdout returns the configuration that locates the checkpoint, the leader lease and the replica identity of a
// stdout run. All three differ from the Kafka run's, so printing a row never keeps it from Kafka.
func ForStdout(cfg *config.Config) *config.Config {
	// The name must fit into a MySQL lock name. No configured name contains a plus sign.
	const longest = 41
	own := *cfg
	if len(own.Name) > longest {
		own.Name = fmt.Sprintf("%s%08x", own.Name[:longest-8], crc32.ChecksumIEEE([]byte(own.Name)))
	}
	own.Name += "+stdout"
	own.Source.ServerID = 0
	own.Checkpoint.Path += ".stdout"
	own.Checkpoint.Topic += ".stdout"
	return &own
}

// seededStore is the store of a run that only prints. Until it has a checkpoint of its own, Load returns a copy of the
// Kafka run's. It never writes to that one.
type seededStore struct {
	checkpoint.Store

	name  string         // of the checkpoint in Store
	seed  *config.Config // of the Kafka run
	saved atomic.Bool
}

func (s *seededStore) Load(ctx context.Context) (*checkpoint.Checkpoint, error) {
	c, err := s.Store.Load(ctx)
	if errors.Is(err, checkpoint.ErrNotFound) && !s.saved.Load() {
		if c, err = ReadCheckpoint(ctx, s.seed); err == nil {
			c.Paused = time.Time{} // the pause is the Kafka run's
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

// stdoutSink adapts the printer to relay.Sink.
type stdoutSink struct{ *stdout.Sink }

func (stdoutSink) Stats() relay.SinkStats { return relay.SinkStats{} }

// Refuse returns p, so the poison policy applies at once: every earlier record is already acknowledged.
func (stdoutSink) Refuse(_ context.Context, _ *router.Record, _ uint64, p *relay.Poison) error {
	return p
}

// forDryRun returns the configuration with a replica identity that no other run has. MySQL ends an older binlog dump
// when a new one has the same identity.
func forDryRun(cfg *config.Config) *config.Config {
	own := *cfg
	own.Name += "+dry-run-" + uuid.NewString()
	own.Source.ServerID = 0
	return &own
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

func (noLease) State() relay.LeaseState  { return relay.LeaseState{Held: true, Term: 1} }
func (noLease) Changed() <-chan struct{} { return nil }
