package fix

import (
	"context"
	"maps"
	"slices"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/updated"
	"outbox-relay/internal/readback/verify"
)

// This file takes rows off the list of problems once a command has settled them. Its errors are not reported: the
// rows are published, and the problem stays listed with its steps.

// Recount has a running relay look again at its problems of one code, which it would otherwise do a little later.
func Recount(ctx context.Context, r Relay, code problem.Code) {
	st, err := r.Status()
	if err != nil {
		return
	}
	for _, p := range st.Problems {
		if p.Code == code {
			_ = r.Dismiss(ctx, p.ID)
		}
	}
}

// SettleListed takes the skipped and the changed rows off their lists, as far as commands have published them.
func SettleListed(ctx context.Context, r Relay, s Source) {
	c, err := s.Checkpoint(ctx)
	if err != nil {
		return
	}
	for _, n := range listedIn(c) {
		ids, err := publishedByCommand(ctx, s, &n, verify.Halted{})
		if err != nil {
			return
		}
		dismissRows(ctx, r, &n, ids)
	}
}

func listedIn(c *checkpoint.Checkpoint) []updated.Notice {
	return slices.Concat(skippedRows.of(c), filledRows.of(c))
}

// dismissRows takes some of a notice's rows off its list.
func dismissRows(ctx context.Context, r Relay, n *updated.Notice, ids []string) {
	if len(ids) > 0 && len(ids) == len(n.IDs) {
		_ = r.Dismiss(ctx, n.ListedID())
		return
	}
	for _, id := range ids {
		_ = r.Dismiss(ctx, n.RowID(id))
	}
}

// publishedByCommand returns the listed rows whose current values a repair or a replay has published.
func publishedByCommand(ctx context.Context, s Source, n *updated.Notice, h verify.Halted) (ids []string, _ error) {
	if len(n.IDs) == 0 {
		return nil, nil
	}
	q := namedRequest(n.Rows())
	q.List, q.Halted = verify.Statuses(), h
	r, err := s.Compare(ctx, q)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	published := map[string]bool{} // by id, which several rows may share
	var all int
	err = r.Each(ctx, func(f verify.Finding) error {
		id := loss.ID(f.ID)
		earlier, seen := published[id]
		published[id] = (earlier || !seen) && f.Status == verify.Delivered && !f.Relayed
		if published[id] {
			all++
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	// A finding spells a key of several columns otherwise than the list, so such rows end only together.
	t := r.Totals()
	whole := len(t.Doubts) == 0 && int64(all) == t.Rows
	ids = slices.Sorted(maps.Keys(n.IDs))
	return slices.DeleteFunc(ids, func(id string) bool { return !whole && !published[id] }), nil
}

// settleAudited dismisses the audit's possible losses whose rows Kafka now has.
func (j *Job) settleAudited(ctx context.Context) {
	c, err := j.Source.Checkpoint(ctx)
	if err != nil {
		return
	}
	for _, l := range c.Losses {
		if l.Reason != loss.Audit {
			continue
		}
		q := verify.RequestOf(l)
		r, err := j.Source.Compare(ctx, q)
		if err != nil {
			return
		}
		r.Close()
		t := r.Totals()
		if (q.Named != nil || !t.Incomplete) && len(t.Doubts) == 0 && t.Counts[verify.Delivered] == t.Rows {
			_ = j.Relay.Dismiss(ctx, l.ID)
		} else {
			j.narrow(ctx, l, t)
		}
	}
}
