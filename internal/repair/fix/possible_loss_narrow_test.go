package fix

import (
	"context"
	"slices"
	"testing"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
)

// partWorld compares only the rows that a loss names, and dismisses only parts.
type partWorld struct{ *world }

func (w partWorld) Compare(ctx context.Context, q verify.Request) (Comparison, error) {
	unnamed := func(f verify.Finding) bool { return !q.Loss.Rows[0].IDs.Has(f.ID) }
	named := world{totals: w.totals, rows: slices.DeleteFunc(slices.Clone(w.rows), unnamed)}
	return named.Compare(ctx, q)
}

func (w partWorld) Dismiss(_ context.Context, id string) error {
	w.stored.Losses, _ = loss.WithoutPart(w.stored.Losses, id)
	return nil
}

func TestOnlyProvenRowsLeaveALoss(t *testing.T) {
	repaired := row("1", verify.Delivered)
	for name, c := range map[string]struct {
		rows   []verify.Finding
		doubts []string
		dryRun bool
		left   string
	}{
		"a repaired row":      {rows: []verify.Finding{repaired, row("2", verify.Missing)}, left: "2..3"},
		"a reused id":         {rows: []verify.Finding{repaired, relayed("2")}, left: "2..3"},
		"two rows with an id": {rows: []verify.Finding{repaired, row("1", verify.Unknown)}, left: "1..3"},
		"a doubt":             {rows: []verify.Finding{repaired}, doubts: []string{"equal rows"}, left: "1..3"},
		"a dry run":           {rows: []verify.Finding{repaired}, dryRun: true, left: "1..3"},
	} {
		w := partWorld{&world{rows: c.rows, totals: verify.Report{IncompleteReasons: c.doubts}}}
		named := []loss.Rows{{Table: "app.o", IDs: loss.NewIDs("1", "2", "3")}}
		w.stored.Losses = loss.List{}.Add(loss.Loss{Reason: loss.Audit, Rows: named}, time.Now())

		job := Job{DryRun: c.dryRun, Relay: w, Source: w}
		job.closeAuditLosses(t.Context())
		if left := w.stored.Losses[0].Rows[0].IDs.String(); left != c.left {
			t.Errorf("%s: the loss names %s, want %s", name, left, c.left)
		}
	}
}
