package fix

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"outbox-relay/config"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// deleteLeftovers applies action: delete to the rows of a table, or of all, that are due and that Kafka has. It waits
// for the last possible loss to be closed, because a proof may rest on the rows that are still in their tables.
func (in *incident) deleteLeftovers(ctx context.Context, table router.TableName) error {
	deletes := func(t config.Table) bool { return t.AfterPublish.Action == config.ActionDelete }
	if in.Config.Source.Polls() || !slices.ContainsFunc(in.Config.Tables, deletes) {
		return nil
	}
	done := in.Operator.ShowProgress("")
	r, err := in.Source.CompareLeftovers(ctx, table)
	done()
	if errors.Is(err, verify.ErrLossOpen) {
		return nil
	} else if err != nil {
		return fmt.Errorf("cannot look for delivered rows to delete: %w", err)
	}
	defer r.Close()
	if r.Deletable() == 0 {
		return nil
	}
	if len(in.result.Plan) == 0 || in.DryRun {
		if err := in.agree(ctx, "delete %s", quote.Count(r.Deletable(), "delivered row")); err != nil {
			return err
		}
	}
	done = in.Operator.ShowProgress("")
	n, err := r.DeleteDelivered(ctx)
	done()
	in.result.Deleted += n
	if err != nil {
		return fmt.Errorf("cannot delete the delivered rows: %w", err)
	}
	if n > 0 { // the relay may have been faster
		in.say("Deleted %s.", quote.Count(n, "delivered row"))
	}
	return nil
}

// cleanUp follows a problem that was closed. Its errors leave the rows to be listed, and do not open the problem again.
func (in *incident) cleanUp(ctx context.Context) {
	if in.DryRun || len(in.result.Plan) == 0 || in.result.Deleted > 0 {
		return
	}
	if err := in.deleteLeftovers(ctx, router.TableName{}); err != nil {
		in.say("Warning: %v.", err)
	}
}
