package operate

import (
	"context"
	"errors"
	"time"

	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/repair/fix"
	"outbox-relay/router"
)

// CompareLeftovers implements fix.Source.
func (s *FixSource) CompareLeftovers(
	ctx context.Context, table router.TableName, only *outboxread.IDSelection,
) (fix.Comparison, error) {
	named := outboxread.Selection{IDs: only}
	return s.compareLeftovers(ctx, table, func(row *outboxread.Row) bool { return !named.MatchesIDs(row) })
}

func (s *FixSource) compareLeftovers(
	ctx context.Context, table router.TableName, skip func(*outboxread.Row) bool,
) (fix.Comparison, error) {
	h, err := inspect.Open(ctx, s.Config, s.Progress)
	if err != nil {
		return nil, err
	}
	// Younger rows are the relay's, which deletes them after its audit. A polling relay never deletes a failed row.
	before := time.Now()
	if !s.Config.Source.Polls() {
		before = before.Add(-setup.AuditWait(s.Config))
	}
	r, err := h.Verifier(s.Sources).CompareLeftovers(ctx, verify.LeftoverRequest{
		Table: table, Before: before, Skip: skip,
	})
	if err != nil {
		h.Close()
		return nil, err
	}
	return comparison{r, h}, nil
}

// DeleteVerified implements fix.Source.
func (s *FixSource) DeleteVerified(ctx context.Context, also *outboxread.IDSelection) (int64, error) {
	if !setup.Sweeps(setup.MarkRules(s.Config)) {
		return 0, nil
	}
	named := outboxread.Selection{IDs: also}
	r, err := s.compareLeftovers(ctx, router.TableName{}, func(row *outboxread.Row) bool {
		return row.State != outboxread.Failed && !named.MatchesIDs(row)
	})
	if errors.Is(err, cleanup.ErrBlocked) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	defer r.Close()
	return r.DeleteDelivered(ctx)
}
