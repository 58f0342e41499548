package fix

import (
	"context"

	"outbox-relay/internal/command/verify"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/loss"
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

// SettleSkipped dismisses the lists of skipped rows that Kafka now has.
func SettleSkipped(ctx context.Context, r Relay, s Source) {
	c, err := s.Checkpoint(ctx)
	if err != nil {
		return
	}
	for _, n := range c.Skipped {
		if len(n.IDs) > 0 && dismissIfDelivered(ctx, r, s, n.ListedID(), namedRequest(n.Rows())) != nil {
			return
		}
	}
}

// settleAudited dismisses the audit's possible losses whose rows Kafka now has.
func (j *Job) settleAudited(ctx context.Context) {
	c, err := j.Source.Checkpoint(ctx)
	if err != nil {
		return
	}
	for _, l := range c.Losses {
		if l.Reason == loss.Audit && dismissIfDelivered(ctx, j.Relay, j.Source, l.ID, verify.RequestOf(l)) != nil {
			return
		}
	}
}

// dismissIfDelivered dismisses a problem if Kafka has all rows of q. It fails only if they cannot be compared.
func dismissIfDelivered(ctx context.Context, r Relay, s Source, id string, q verify.Request) error {
	compared, err := s.Compare(ctx, q)
	if err != nil {
		return err
	}
	compared.Close()
	t := compared.Totals()
	if (q.Named != nil || !t.Incomplete) && len(t.Doubts) == 0 && t.Counts[verify.Delivered] == t.Rows {
		_ = r.Dismiss(ctx, id)
	}
	return nil
}
