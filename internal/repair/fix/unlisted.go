package fix

import (
	"context"
	"fmt"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/updated"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// maxUnlisted bounds the ids that repairUnlisted keeps in memory.
const maxUnlisted = 100_000

// repairUnlisted publishes the skipped rows whose ids are not stored, unless Kafka lacks more rows of their table.
// Those may have been given up earlier.
func (in *incident) repairUnlisted(ctx context.Context, n *updated.Notice) (doubt, error) {
	byHand := doubt{why: fmt.Sprintf(`the ids of %s are not stored; "outbox-relay verify --all" finds them, `+
		"and publishes them with --table, --ids, --strict and --repair", quote.Count(n.Unlisted, "row"))}
	if in.problem.Code != problem.RowsSkipped || n.Table == "" || n.Unlisted > maxUnlisted {
		return byHand, nil
	}
	ids, err := in.undeliveredIDs(ctx, n)
	if err != nil || len(ids) == 0 {
		return byHand, err
	}
	found, err := in.repair(ctx, namedRequest(loss.Rows{Table: n.Table, IDs: loss.NewIDs(ids...)}))
	if rest := n.Unlisted - int64(len(ids)); found.none() && rest > 0 {
		found.why = "Kafka has the rows that the table has, but " +
			quote.Count(rest, "skipped row") + " may have been deleted"
	}
	return found.doubt, err
}

// undeliveredIDs returns the rows of n's table that Kafka lacks, or none if they are more than n.Unlisted.
func (in *incident) undeliveredIDs(ctx context.Context, n *updated.Notice) (ids []string, _ error) {
	table, err := router.ParseTableName(n.Table)
	if err != nil {
		return nil, err
	}
	r, err := in.compare(ctx, verify.Request{
		Selection: outboxread.Selection{Table: table}, From: verify.FromTable,
		List: []verify.Status{verify.Skipped, verify.Missing},
	})
	if err != nil {
		return nil, err
	}
	defer r.Close()
	if counts := r.Totals().Counts; counts[verify.Skipped]+counts[verify.Missing] > n.Unlisted {
		return nil, nil
	}
	err = r.Each(ctx, func(f verify.Finding) error {
		ids = append(ids, loss.ID(f.ID))
		return nil
	})
	return ids, err
}
