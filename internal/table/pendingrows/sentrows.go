package pendingrows

import (
	"context"
	"fmt"

	"outbox-relay/internal/table/outbox"
)

// leaveOutSent keeps an earlier sender's rows from looking pending under action: delete in binlog mode, while the table
// begins with one. No index is known to skip them, so the table is then searched in chunks, and is not measured.
func (o *Options) leaveOutSent(ctx context.Context, c *conn, l *layout) error {
	if o.SkipsSent {
		l.learnSentStatuses()
	}
	if !o.SkipsSent || l.Status != nil || l.Policy.Action != outbox.Delete || l.Policy.Delay > 0 {
		return nil
	}
	sent := outbox.FindSentMark(l.Policy, l.Described)
	if sent == nil || sent.Condition() == l.Published() {
		return nil
	}

	first, err := c.Rows(ctx, statementTimeout, fmt.Sprintf("SELECT (%s) IS TRUE FROM %s ORDER BY %s LIMIT 1",
		sent.Condition(), l.viaPrimaryKey(), outbox.List(l.Key, outbox.Quoted)))
	if len(first) > 0 && first[0][0] == "1" {
		l.filter.condition = l.filtered("(" + sent.Condition() + ") IS NOT TRUE")
		l.startsWithSentRow, l.index.name = true, ""
	}
	return err
}

// learnSentStatuses keeps an earlier sender's word for "sent" from being an unknown state under action: delete.
func (l *layout) learnSentStatuses() {
	if l.Status == nil || l.Policy.Action != outbox.Delete {
		return
	}

	if sent := outbox.FindSentMark(l.Policy, l.Described); sent != nil && sent.Column.Name == l.Status.Name {
		l.sentStatuses = sent.Values
	}
}
