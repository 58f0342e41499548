package verify

import (
	"context"
	"slices"

	"outbox-relay/internal/command/outboxread"
	"outbox-relay/internal/support/loss"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// SawAllRows reports whether no selected row can have been deleted unseen, although the report is Incomplete. It
// ignores the Doubts.
func (r *Report) SawAllRows(ctx context.Context) (bool, error) {
	rows, q := r.run.Rows, &r.run.request
	for _, rule := range rows.Router.Tables() {
		exists := func(t outboxread.Table) bool { return rule.Covers(router.TableName(t.Name), rows.FoldCase) }
		if !slices.ContainsFunc(rows.Tables, exists) { // it may have been dropped with its rows
			return false, nil
		}
	}
	tables := slices.DeleteFunc(slices.Clone(rows.Tables), func(t outboxread.Table) bool { return !q.Covers(t.Name) })
	if q.Since.Unix() == 0 && !slices.ContainsFunc(r.run.losses, mayBeUnread) {
		return r.run.sawAllRowsEver(ctx, tables)
	}
	return rows.NoneDeleted(ctx, tables, q.Since, lookBack)
}

// mayBeUnread reports whether a possible loss casts doubt on the binlog, and not only on Kafka.
func mayBeUnread(l loss.Loss) bool {
	return !slices.Contains([]loss.Reason{loss.KafkaTruncated, loss.Audit, loss.Unaudited}, l.Reason)
}

// sawAllRowsEver is SawAllRows for a loss without a beginning, such as that of a re-created topic. Each table must
// have all its rows in the binlog, or else every id from 1 on, the first from before the relay's first start. Ids alone
// would not show a TRUNCATE.
func (r *run) sawAllRowsEver(ctx context.Context, tables []outboxread.Table) (bool, error) {
	c, err := r.Checkpoint(ctx)
	if err != nil {
		return false, err
	}
	h := rulehistory.Decode(c.RuleHistory)
	if h == nil || h.Horizon != nil || h.Began().IsZero() || len(h.RetiredSince(h.Began())) > 0 {
		return false, nil
	}
	created, err := r.Rows.Created(ctx, tables)
	if err != nil {
		return false, err
	}
	sameBinlog := !r.binlogBegin.IsZero() && h.Starts[0].Position != nil
	// A table that is newer than the start may be a copy. One that had rows then may only have been rebuilt.
	inBinlog := func(t outboxread.Table) bool {
		content, _ := h.ContentAtStart(router.TableName(t.Name))
		at := created[t.Name]
		return sameBinlog && content.Empty && !at.Before(r.binlogBegin) && !at.After(h.Began())
	}
	return r.Rows.NoneDeleted(ctx, slices.DeleteFunc(tables, inBinlog), h.Began(), h.Began().Sub(r.request.Since))
}
