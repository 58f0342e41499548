package relay

import (
	"context"
	"errors"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/badrows"
	"outbox-relay/router"
)

// This file passes the rejected rows that fix has counted. See internal/badrows/DESIGN.md.

// permitted is what a permit does with the current row.
type permitted uint8

const (
	notPermitted permitted = iota // the poison policy applies
	leftOut
	replaced // the pump's record is now that of the corrected row
)

// applyPermit follows the error of a row's routing or framing. A stored skip and any policy but halt go first.
func (p *pump) applyPermit(ctx context.Context, cause error) permitted {
	routed, rejected := errors.AsType[*router.Poison](cause)
	if !rejected {
		return notPermitted
	}
	bad := routedPoison(routed)
	if policy, _ := p.poison.policy(bad, p.rec.Rule); policy.Action != HaltAtPoison {
		return notPermitted
	}

	insert := badrows.Insert{
		Name: badrows.NameOf(&p.row), GTID: string(p.from.name), Number: p.row.Number,
		CommitMicros: p.from.readMicros, Reason: routed.Reason,
	}
	log := p.log.With("reason", bad.Reason, "position", bad.Position, "table", bad.Table, "id", bad.ID)
	p.pulse.enter(phaseWaiting)
	state, rec, err := p.permit.Take(ctx, insert)
	if err != nil {
		log.Warn("cannot pass a row that fix has counted", "err", err)
	}
	if state == "" {
		return notPermitted
	}
	if p.permit.IsLast(insert) {
		p.permit = nil
	}

	// Kafka never gets the inserted values, which are all that the marker and the audit read.
	p.poison.fail(bad)
	p.poison.skipped(bad.Position)
	if state.IsLost() {
		log.Warn("poison record given up by the operator")
	}
	if rec == nil {
		return leftOut
	}

	if rec.Topic != validTopic(routed.Topic) {
		p.held.Rerouted(p.from.id)
	}
	p.rec.Release()
	p.rec = *rec
	return replaced
}

// prepareCorrected does for a replaced record what publish has done for that of the INSERT. It does not ask rereading,
// which has already found the row unpublished, and would take it for published if its new topic was flowing.
func (p *pump) prepareCorrected(ctx context.Context) (*checkpoint.TopicSkip, error) {
	skip, _ := p.skips.find(&p.rec, &p.from, p.row.Number)
	if skip != nil || p.encoder == nil {
		return skip, nil
	}
	return nil, p.encoder.encode(ctx, &p.rec)
}
