package poll

import (
	"context"
	"fmt"
	"time"
)

// CheckLeftovers warns of the tables that have had a pending row for at least age. Binlog mode marks only the rows that
// it publishes, so those from before after_publish was set stay pending. It leaves errors to the check of marking.
func CheckLeftovers(ctx context.Context, o Options, age time.Duration) (findings []Finding) {
	_ = o.eachLayout(ctx, func(c *conn, l *layout) error {
		if n := o.leftovers(ctx, c, l, age); n > 0 {
			findings = append(findings, Finding{
				Table: l.Name, Topic: "old rows of", Severity: Warning,
				Detail: fmt.Sprintf("at least %d rows are pending; any from before after_publish was set stay pending, "+
					"and retention keeps them", n),
				Remedy: `once "outbox-relay verify --strict" finds them in Kafka, mark or delete them; ` +
					"see docs/run/cleanup.md",
			})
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
