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

// "verify --loss ID" and fix identify a possible loss by the id that the status shows. This file finds that loss in the
// relay's checkpoint, and turns it into a selection of the rows to compare with Kafka.

// lossSaveTimeout is how long FindLoss waits for a possible loss to appear in the checkpoint. The status shows a new
// loss a moment before the relay has saved it.
const lossSaveTimeout = 3 * time.Second

// SelectLoss returns s with its Since and IDs replaced by those of the open possible loss with the given id.
func (v *Verifier) SelectLoss(ctx context.Context, s outboxread.Selection, id string) (outboxread.Selection, error) {
	l, err := FindLoss(ctx, v.Checkpoint, id)
	if err != nil {
		return s, err
	}

	q := RequestForLoss(l)
	s.Since, s.IDs = q.Since, q.IDs
	return s, nil
}

// FindLoss returns the open possible loss with the given id. It calls read to load the checkpoint, and retries for up
// to lossSaveTimeout if the loss is not there. id may also be a reason, which selects one loss that covers all losses
// with that reason.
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

// RequestForLoss returns a request that compares the rows of a possible loss. If the loss lists its rows, the request
// selects those ids. Otherwise it selects all rows since the start of the loss.
func RequestForLoss(l loss.Loss) Request {
	q := Request{Since: l.Since(), From: FromAuto, Loss: &l}
	if len(l.Rows) > 0 {
		q.IDs = outboxread.NewIDSelection(l.Rows...)
	}
	return q
}
