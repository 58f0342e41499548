package main

import (
	"context"
	"time"

	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/operate"
	"outbox-relay/internal/repair/fix"
)

// settleRows is fix.Job.Settle. It only warns of errors, because the records are published.
func (a *cli) settleRows(ctx context.Context, running fix.Relay, source *operate.FixSource, p fix.Published) int64 {
	job := fix.Job{Config: source.Config, Relay: running, Source: source}
	rows, err := job.FinishPublishing(ctx, p)
	if err != nil {
		printEscaped(a.err, "warning: cannot mark or delete the failed rows that Kafka now has: "+err.Error())
	}
	return rows
}

// settlePublished follows a replay or a repair that began at some time.
func (h *historyCommand) settlePublished(ctx context.Context, source *inspect.Inspector, began time.Time) {
	h.settleRows(ctx, h.relayOf(source), operate.FixSourceOf(source, h.sources), fix.Published{Since: began})
}
