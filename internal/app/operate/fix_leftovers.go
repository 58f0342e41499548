package operate

import (
	"context"
	"errors"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/app/history"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/repair/fix"
	"outbox-relay/router"
)

// CompareLeftovers implements fix.Source.
func (s *FixSource) CompareLeftovers(ctx context.Context, table router.TableName) (fix.Comparison, error) {
	h, err := history.Open(ctx, s.Config, s.Progress)
	if err != nil {
		return nil, err
	}
	// Younger rows are the relay's, which deletes them after its audit.
	before := time.Now().Add(-setup.AuditWait(s.Config))
	r, err := h.Verifier(s.Sources).CompareLeftovers(ctx, verify.Leftovers{Table: table, Before: before})
	if err != nil {
		h.Close()
		return nil, err
	}
	return comparison{r, h}, nil
}

// DeleteReadBack deletes the rows that a command has published, and that mark.FailedRows has left because they must be
// read back first. Those that are too young stay for the relay. sources are all of the configuration.
func DeleteReadBack(ctx context.Context, cfg *config.Config, sources []*config.Config) (int64, error) {
	if !setup.Sweeps(setup.MarkRules(cfg)) {
		return 0, nil
	}
	source := FixSource{Config: cfg, Sources: sources, Progress: new(outboxread.Progress)}
	r, err := source.CompareLeftovers(ctx, router.TableName{})
	if errors.Is(err, verify.ErrLossOpen) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	defer r.Close()
	return r.DeleteDelivered(ctx)
}
