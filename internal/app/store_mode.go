package app

import (
	"cmp"
	"context"
	"sync/atomic"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/app/start"
)

// modeStore records source.mode in each checkpoint that it saves. It refuses to load a checkpoint of the other mode,
// because the two modes keep their progress in different places. It also applies start.CheckRules.
type modeStore struct {
	checkpoint.Store

	cfg   *config.Config
	flags setup.RunOptions
}

func (s modeStore) Load(ctx context.Context) (*checkpoint.Checkpoint, error) {
	c, err := s.Store.Load(ctx)
	if err == nil {
		err = cmp.Or(s.flags.CheckMode(s.cfg, c), start.CheckRules(s.cfg, s.flags, c))
	}
	if err != nil {
		return nil, err
	}
	return c, nil
}

func (s modeStore) Save(ctx context.Context, c *checkpoint.Checkpoint) error {
	own := *c
	own.Polling = s.cfg.Source.Polls()
	return s.Store.Save(ctx, &own)
}

// memoryStore keeps a checkpoint until the process ends.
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
