package pendingrows

import (
	"context"
	"fmt"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/support/quote"
)

// CheckLeftovers warns of the tables that have had a pending row for at least age. Binlog mode marks only the rows that
// it publishes, so those from before after_publish was set stay pending. It leaves errors to the check of marking.
func CheckLeftovers(ctx context.Context, o Options, age time.Duration) (findings []checks.Result) {
	o.SkipsSent = true
	_ = o.eachLayout(ctx, func(c *conn, l *layout) error {
		if n := o.leftovers(ctx, c, l, age); n > 0 {
			fate := "rows from before after_publish was set stay pending, and nothing deletes them"
			if l.Policy.Swept {
				fate = "the relay deletes only rows that were inserted after its first start and that it finds in Kafka"
			}
			what := fmt.Sprintf("at least %s pending; %s", quote.Counted(n, "row is", "rows are"), fate)
			findings = append(findings, checks.New(checks.Warning, "old rows of", l.Name.String(), what,
				problem.Run(problem.Fix, "once the relay is running, mark or delete the rows that are already in Kafka with",
					"outbox-relay fix")))
		}
		return nil
	})
	return findings
}

// leftovers counts the pending rows if the first one has reached age. It returns 0 if that is unknown.
func (o *Options) leftovers(ctx context.Context, c *conn, l *layout, age time.Duration) int {
	if age > 0 {
		if l.index.name == "" { // every check would scan the table
			return 0
		}
		if oldest, _, _ := o.oldestAge(ctx, c, l); oldest < age {
			return 0
		}
	}
	n, _ := l.count(ctx, c, notIgnored(l.settings, l.byID.Layout().Columns), l.isUnpublished())
	return n
}
