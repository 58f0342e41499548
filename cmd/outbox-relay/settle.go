package main

import (
	"context"
	"io"

	"outbox-relay/internal/app"
	"outbox-relay/internal/command/verify"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/loss"
)

// This file takes rows off the list of problems once a command has settled them. Its errors are not reported: the
// rows are published, and the problem stays listed with its steps.

// recount has the running relay look again at its problems of one code, which it would otherwise do a little later.
func (a *cli) recount(ctx context.Context, source string, code problem.Code) {
	quiet := a.silent()
	cfg, err := quiet.load()
	if err != nil {
		return
	}
	running, _, err := fetchStatus(cfg)
	if err != nil || only(running, source) != nil {
		return
	}
	for _, p := range running.Sources[0].Problems {
		if p.Code == code {
			_ = quiet.dismiss(ctx, p.ID, source)
		}
	}
}

func (a *cli) silent() *cli {
	return &cli{out: io.Discard, err: io.Discard, file: a.file, sets: a.sets, command: a.command}
}

// settleSkipped dismisses the lists of skipped rows that Kafka now has.
func (h *history) settleSkipped(ctx context.Context, source *app.History) {
	c, err := source.Verifier(h.sources).Checkpoint(ctx)
	if err != nil {
		return
	}
	for _, n := range c.Skipped {
		if len(n.IDs) > 0 && h.dismissIfDelivered(ctx, source, n.ListedID(), namedRequest(n.Rows())) != nil {
			return
		}
	}
}

// settleAudited dismisses the audit's possible losses whose rows Kafka now has.
func (h *history) settleAudited(ctx context.Context, source *app.History) {
	v := source.Verifier(h.sources)
	c, err := v.Checkpoint(ctx)
	if err != nil {
		return
	}
	for _, l := range c.Losses {
		if l.Reason != loss.Audit {
			continue
		}
		q := verify.Request{From: verify.FromAuto}
		if q.Selection, err = v.SelectLoss(ctx, q.Selection, l.ID); err != nil {
			return
		}
		if h.dismissIfDelivered(ctx, source, l.ID, q) != nil {
			return
		}
	}
}

// dismissIfDelivered dismisses a problem if Kafka has all rows of q. It fails only if they cannot be compared.
func (h *history) dismissIfDelivered(ctx context.Context, source *app.History, id string, q verify.Request) error {
	r, err := source.Verifier(h.sources).Verify(ctx, q)
	if err != nil {
		return err
	}
	r.Close()
	if (q.Named != nil || !r.Incomplete) && len(r.Doubts) == 0 && r.Counts[verify.Delivered] == r.Rows {
		_ = h.silent().dismiss(ctx, id, source.Name())
	}
	return nil
}
