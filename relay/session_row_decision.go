package relay

import (
	"context"
	"errors"
	"log/slog"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/hold"
	"outbox-relay/internal/poisonrows"
	"outbox-relay/router"
)

// rowAction is what becomes of a routed row.
type rowAction uint8

const (
	actionPublish   rowAction = iota // its record is complete
	actionIgnore                     // the rules do not want it
	actionOmit                       // it was published already, or fix has given it up
	actionSkipTopic                  // it is sound, but the operator has given it up with its topic
	actionReject                     // it has no complete record, so the poison policy applies
)

// rowDecision is a fate with its reasons.
type rowDecision struct {
	action rowAction
	cause  error                 // of actionReject
	skip   *checkpoint.TopicSkip // covers the row's topic; a rejected row may have one too
}

func (d rowDecision) hasRecord() bool { return d.action != actionIgnore && d.action != actionOmit }

// rowDecider has all that can keep a row from being published as its rule says. Usually none applies. The first that
// does decides:
//
//  1. Known poison halts, before the row is routed. Kafka has refused it inside a transaction, and would again.
//  2. Rereading after a stall leaves out what the earlier session has dealt with. Anything below would deal with it a
//     second time, and list or publish it twice.
//  3. A skip of its topic gives up a sound row. That precedes framing, since a missing schema may be what has stalled
//     the topic. A rejected row was not waiting for the topic, so it keeps its own poison policy.
//  4. The permit of fix replaces or leaves out a row that would halt the relay. That follows framing, since a schema
//     may be what rejects the row. The replacement may have another topic, so it meets 3 again. It does not meet 2,
//     which would take it for published if that topic was flowing.
//
// The pump's goroutine uses it.
type rowDecider struct {
	knownPoison  *knownPoison  // may be nil
	rereadFilter *rereadFilter // nil unless rows are to be left out after a stall
	skips        *topicSkips
	permit       *poisonrows.PermitCursor // nil unless rows that fix has counted are ahead

	encoder *retryingEncoder // nil without Options.Encoder
	poison  *poisonHandler
	held    *hold.Ledger
	pulse   *pulse
	log     *slog.Logger
}

func newRowDecider(s *session) rowDecider {
	return rowDecider{
		knownPoison: s.known, rereadFilter: newRereadFilter(s.stalls), skips: &s.stalls.skips, permit: s.permit,
		encoder: s.encoder, poison: s.poison, held: s.stalls.held, pulse: &s.pulses.pump, log: s.log,
	}
}

// beginTransaction precedes each step of the binlog.
func (r *rowDecider) beginTransaction(tx *binlog.Transaction) {
	if r.rereadFilter != nil {
		r.rereadFilter = r.rereadFilter.beginTransaction(tx)
	}
}

// wasReadDuringStall reports whether the earlier session has read a transaction during its stall.
func (r *rowDecider) wasReadDuringStall(id gtid.GTID) bool {
	return r.rereadFilter != nil && r.rereadFilter.replay.Seen(id)
}

// haltIfKnownPoison returns a *HaltError if a row is known poison, and otherwise nil.
func (r *rowDecider) haltIfKnownPoison(c *currentRow) error {
	if r.knownPoison.reached(c.from.name, c.row.Number) {
		return &HaltError{Poison: r.knownPoison.poison, commitMicros: c.from.commitMicros}
	}
	return nil
}

// decide takes the results of a row's routing. It frames or replaces c.rec, and may block for the network to do so.
func (r *rowDecider) decide(ctx context.Context, c *currentRow, outcome router.Outcome, routeErr error) rowDecision {
	skip, publishedBeforeSkip := r.skips.find(&c.rec, &c.from, c.row.Number)
	rereads := r.rereadFilter != nil && outcome != 0
	if rereads && r.rereadFilter.alreadyPublished(c.rec.Topic, routeErr, publishedBeforeSkip, c.from.name, c.row.Number) {
		return rowDecision{action: actionOmit}
	}

	d := rowDecision{action: actionReject, cause: routeErr, skip: skip}
	switch outcome {
	case router.Ignored:
		return rowDecision{action: actionIgnore}
	case router.Routed:
		d = r.skipOrEncode(ctx, &c.rec, skip)
	}
	if r.permit == nil || d.action == actionSkipTopic {
		return d
	}

	switch r.applyPermit(ctx, c, d.cause) {
	case permitOmitsRow:
		return rowDecision{action: actionOmit}
	case permitReplacesRow:
		skip, _ = r.skips.find(&c.rec, &c.from, c.row.Number)
		return r.skipOrEncode(ctx, &c.rec, skip)
	}
	return d
}

// skipOrEncode decides on a record that its rule has accepted. skip may be nil.
func (r *rowDecider) skipOrEncode(ctx context.Context, rec *router.Record, skip *checkpoint.TopicSkip) rowDecision {
	if skip != nil {
		return rowDecision{action: actionSkipTopic, skip: skip}
	}

	if r.encoder != nil {
		r.pulse.enter(phaseWaiting)
		if err := r.encoder.encode(ctx, rec); err != nil {
			return rowDecision{action: actionReject, cause: err}
		}
	}
	return rowDecision{action: actionPublish}
}

// permitResult is what a permit does with the current row.
type permitResult uint8

const (
	permitNotApplied permitResult = iota // the poison policy applies
	permitOmitsRow
	permitReplacesRow // the current record is now that of the corrected row
)

// applyPermit takes the error of a row's routing or framing, or nil. A stored skip and any policy but halt go first.
// See internal/poisonrows/DESIGN.md.
func (r *rowDecider) applyPermit(ctx context.Context, c *currentRow, cause error) permitResult {
	poison := r.predictPoison(c, cause)
	if poison == nil {
		return permitNotApplied
	}
	if policy, _ := r.poison.policy(poison, c.rec.Rule); policy.Action != HaltAtPoison {
		return permitNotApplied
	}

	insert := poisonrows.Insert{
		Name: poisonrows.NameOf(&c.row), GTID: string(c.from.name), Number: c.row.Number,
		CommitMicros: c.from.readMicros, Reason: router.Reason(poison.Reason),
	}
	log := r.log.With("reason", poison.Reason, "position", poison.Position, "table", poison.Table, "id", poison.idText())
	r.pulse.enter(phaseWaiting)
	state, rec, err := r.permit.ConsumeRow(ctx, insert)
	if err != nil {
		log.Warn("cannot read the corrected version of a poison row", "err", err)
	}
	if state == "" {
		return permitNotApplied
	}
	if r.permit.IsLast(insert) {
		r.permit = nil
	}

	// Kafka never gets the inserted values, which are all that the marker and the audit read.
	r.poison.reportFailure(poison)
	r.poison.onSkipped(poison.Position)
	if state.IsLost() {
		log.Warn("poison record discarded by the operator")
	}
	if rec == nil {
		return permitOmitsRow
	}

	if rec.Topic != validTopicOrEmpty(poison.Topic) {
		r.held.Rerouted(c.from.id)
	}
	c.rec.Release()
	c.rec = *rec
	return permitReplacesRow
}

// errOversized must not be a *router.Poison. The marker would count on the rules to find that failure again, and since
// they accept the row, the cleanup would delete it.
var errOversized = errors.New("its inserted values exceed the limit of its topic")

// predictPoison returns why a row cannot be published as it was inserted, or nil.
func (r *rowDecider) predictPoison(c *currentRow, cause error) *Poison {
	if routed, rejected := errors.AsType[*router.Poison](cause); rejected {
		return poisonFromRouter(routed)
	}
	if cause != nil || !r.permit.IsOversized(c.from.name, c.row.Number) {
		return nil
	}
	return &Poison{
		Reason: string(poisonrows.TooLarge), Err: errOversized,
		Position: c.position(), Table: c.rec.Table, ID: string(c.rec.ID), Topic: c.rec.Topic,
	}
}
