package main

import (
	"context"
	"errors"
	"fmt"

	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/repair/fix"
)

// settleUpdated follows replay --updated once Kafka has its records. leftOut says why some rows have none, or is nil.
func (r *replaying) settleUpdated(
	ctx context.Context, running fix.Relay, rows *inspect.UpdatedRows, leftOut error,
) error {
	const advice = `status will keep showing the warning; clear it with the dismiss command that "outbox-relay ` +
		`status" prints`
	if err := rows.MarkOrDelete(ctx); err != nil {
		return errors.Join(leftOut, fmt.Errorf("cannot mark or delete the published rows: %w; %s", err, advice))
	}
	if leftOut != nil {
		return fmt.Errorf("%w; %s", leftOut, advice)
	}
	for _, n := range rows.RowLists {
		if err := running.Dismiss(ctx, n.ListedID()); err != nil {
			// Not an error: a job that is retried would publish the rows again.
			printEscaped(r.err, fmt.Sprintf("warning: the rows are published, but %v; %s", err, advice))
		}
	}
	return nil
}
