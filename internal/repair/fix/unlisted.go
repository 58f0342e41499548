package fix

import (
	"context"
	"fmt"
	"time"

	"outbox-relay/checkpoint"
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

// correctionsWait is how long the relay may take to read and store the UPDATEs that were made before a run.
const correctionsWait = 10 * time.Second

// settleCorrected follows the publishing of skipped rows or dead letters. The UPDATE that has corrected them lists
// them as changed, but only once the relay has read it. So call it before rows are taken off that list by their ids.
func (in *incident) settleCorrected(ctx context.Context) {
	if in.result.Published == 0 {
		return
	}

	waiting, cancel := context.WithTimeout(ctx, correctionsWait)
	defer cancel()
	_ = in.awaitBacklog(waiting) // the next fix closes what is listed later
	if c, err := in.Source.Checkpoint(ctx); err == nil {
		in.settleUnlisted(ctx, c, false)
	}
}

// settleUnlisted closes the lists of changed rows that lack ids, and that this run may have published. resumes is
// set if it has finished the work of an earlier run.
func (in *incident) settleUnlisted(ctx context.Context, c *checkpoint.Checkpoint, resumes bool) {
	for _, n := range c.Filled {
		enough := resumes || in.result.Published >= n.Unlisted
		if enough && in.publishedUnlisted(ctx, &n) {
			_ = in.Relay.Dismiss(ctx, n.ID())
		}
	}
}

// publishedUnlisted reports whether n has changed rows without ids, and commands have published all its rows. No row of
// the table may differ from Kafka. That says nothing of a deleted row, so commands must also have published enough.
func (in *incident) publishedUnlisted(ctx context.Context, n *updated.Notice) bool {
	table, err := router.ParseTableName(n.Table)
	if err != nil || n.Unlisted == 0 {
		return false
	}
	r, err := in.compare(ctx, verify.Request{
		Selection: outboxread.Selection{Table: table}, From: verify.FromTable, List: []verify.Status{verify.Delivered},
	})
	if err != nil {
		return false
	}
	defer r.Close()

	var byCommands int64
	err = r.Each(ctx, func(f verify.Finding) error {
		if !f.Relayed {
			byCommands++
		}
		return nil
	})

	t := r.Totals()
	lacking := t.Counts[verify.Different] + t.Counts[verify.Missing] + t.Counts[verify.Unknown]
	enough := max(byCommands, in.result.Published) >= n.Count() // the cleanup may have deleted this run's rows
	return err == nil && len(t.Doubts) == 0 && lacking == 0 && enough
}
