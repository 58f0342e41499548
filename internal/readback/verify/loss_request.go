package verify

import (
	"context"
	"fmt"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/backoff"
)

// lossSaveTimeout is how long a possible loss may take to get from the status into the checkpoint.
const lossSaveTimeout = 3 * time.Second

// SelectLoss returns s narrowed to the rows of an open possible loss; see FindLoss.
func (v *Verifier) SelectLoss(ctx context.Context, s outboxread.Selection, id string) (outboxread.Selection, error) {
	l, err := FindLoss(ctx, v.Checkpoint, id)
	if err != nil {
		return s, err
	}
	q := RequestForLoss(l)
	s.Since, s.IDs = q.Since, q.IDs
	return s, nil
}

// FindLoss returns an open possible loss from the checkpoint that read returns; see loss.List.Select.
func FindLoss(
	ctx context.Context, read func(context.Context) (*checkpoint.Checkpoint, error), id string,
) (loss.Loss, error) {
	for deadline := time.Now().Add(lossSaveTimeout); time.Now().Before(deadline); {
		c, err := read(ctx)
		if err != nil {
			return loss.Loss{}, fmt.Errorf("reading the possible losses: %w", err)
		}
		if l, found := c.Losses.Select(id); found {
			return l, nil
		}
		if err := backoff.Sleep(ctx, lossSaveTimeout/10); err != nil {
			return loss.Loss{}, err
		}
	}
	return loss.Loss{}, fmt.Errorf(
		`no possible loss has the id %q; the id changes when more rows are added to a loss, `+
			`so see "outbox-relay status" for the current id`, id)
}

// RequestForLoss returns the request for the rows of a possible loss.
func RequestForLoss(l loss.Loss) Request {
	q := Request{Selection: outboxread.Selection{Since: l.Since()}, From: FromAuto, Loss: &l}
	if len(l.Rows) > 0 {
		q.IDs = outboxread.NewIDSelection(l.Rows...)
	}
	return q
}
