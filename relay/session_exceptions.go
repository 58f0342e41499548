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

// fate is what becomes of a routed row.
type fate uint8

const (
	fatePublish   fate = iota // its record is complete
	fateIgnore                // the rules do not want it
	fateLeaveOut              // it was published already, or fix has given it up
	fateSkipTopic             // it is sound, but the operator has given it up with its topic
	fateReject                // it has no complete record, so the poison policy applies
)

// decision is a fate with its reasons.
type decision struct {
	fate  fate
	cause error                 // of fateReject
	skip  *checkpoint.TopicSkip // covers the row's topic; a rejected row may have one too
}

func (d decision) hasRecord() bool { return d.fate != fateIgnore && d.fate != fateLeaveOut }

// exceptions has all that can keep a row from being published as its rule says. Usually none applies. The first that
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
type exceptions struct {
	known     *knownPoison // may be nil
	rereading *rereading   // nil unless rows are to be left out after a stall
	skips     *topicSkips
	permit    *poisonrows.PermitCursor // nil unless rows that fix has counted are ahead

	encoder *retryingEncoder // nil without Options.Encoder
	poison  *poisonHandler
	held    *hold.Ledger
	pulse   *pulse
	log     *slog.Logger
}

func newExceptions(s *session) exceptions {
	return exceptions{
		known: s.known, rereading: newRereading(s.stalls), skips: &s.stalls.skips, permit: s.permit,
		encoder: s.encoder, poison: s.poison, held: s.stalls.held, pulse: &s.pulses.pump, log: s.log,
	}
}

// begin precedes each step of the binlog.
func (e *exceptions) begin(tx *binlog.Transaction) {
	if e.rereading != nil {
		e.rereading = e.rereading.begin(tx)
	}
}

// readBefore reports whether the earlier session has read a transaction during its stall.
func (e *exceptions) readBefore(id gtid.GTID) bool {
	return e.rereading != nil && e.rereading.replay.Seen(id)
}

// haltBefore returns a *HaltError if a row is known poison, and otherwise nil.
func (e *exceptions) haltBefore(c *currentRow) error {
	if e.known.reached(c.from.name, c.row.Number) {
		return &HaltError{Poison: e.known.poison, commitMicros: c.from.commitMicros}
	}
	return nil
}

// decide takes the results of a row's routing. It frames or replaces c.rec, and may block for the network to do so.
func (e *exceptions) decide(ctx context.Context, c *currentRow, outcome router.Outcome, routeErr error) decision {
	skip, spared := e.skips.find(&c.rec, &c.from, c.row.Number)
	rereads := e.rereading != nil && outcome != 0
	if rereads && e.rereading.published(c.rec.Topic, routeErr, spared, c.from.name, c.row.Number) {
		return decision{fate: fateLeaveOut}
	}

	d := decision{fate: fateReject, cause: routeErr, skip: skip}
	switch outcome {
	case router.Ignored:
		return decision{fate: fateIgnore}
	case router.Routed:
		d = e.skipOrFrame(ctx, &c.rec, skip)
	}
	if e.permit == nil || d.fate == fateSkipTopic {
		return d
	}

	switch e.applyPermit(ctx, c, d.cause) {
	case leftOut:
		return decision{fate: fateLeaveOut}
	case replaced:
		skip, _ = e.skips.find(&c.rec, &c.from, c.row.Number)
		return e.skipOrFrame(ctx, &c.rec, skip)
	}
	return d
}

// skipOrFrame decides on a record that its rule has accepted. skip may be nil.
func (e *exceptions) skipOrFrame(ctx context.Context, rec *router.Record, skip *checkpoint.TopicSkip) decision {
	if skip != nil {
		return decision{fate: fateSkipTopic, skip: skip}
	}

	if e.encoder != nil {
		e.pulse.enter(phaseWaiting)
		if err := e.encoder.encode(ctx, rec); err != nil {
			return decision{fate: fateReject, cause: err}
		}
	}
	return decision{fate: fatePublish}
}

// permitted is what a permit does with the current row.
type permitted uint8

const (
	notPermitted permitted = iota // the poison policy applies
	leftOut
	replaced // the current record is now that of the corrected row
)

// applyPermit takes the error of a row's routing or framing, or nil. A stored skip and any policy but halt go first.
// See internal/poisonrows/DESIGN.md.
func (e *exceptions) applyPermit(ctx context.Context, c *currentRow, cause error) permitted {
	bad := e.foreseenPoison(c, cause)
	if bad == nil {
		return notPermitted
	}
	if policy, _ := e.poison.policy(bad, c.rec.Rule); policy.Action != HaltAtPoison {
		return notPermitted
	}

	insert := poisonrows.Insert{
		Name: poisonrows.NameOf(&c.row), GTID: string(c.from.name), Number: c.row.Number,
		CommitMicros: c.from.readMicros, Reason: router.Reason(bad.Reason),
	}
	log := e.log.With("reason", bad.Reason, "position", bad.Position, "table", bad.Table, "id", bad.idText())
	e.pulse.enter(phaseWaiting)
	state, rec, err := e.permit.ConsumeRow(ctx, insert)
	if err != nil {
		log.Warn("cannot read the corrected version of a poison row", "err", err)
	}
	if state == "" {
		return notPermitted
	}
	if e.permit.IsLast(insert) {
		e.permit = nil
	}

	// Kafka never gets the inserted values, which are all that the marker and the audit read.
	e.poison.fail(bad)
	e.poison.skipped(bad.Position)
	if state.IsLost() {
		log.Warn("poison record discarded by the operator")
	}
	if rec == nil {
		return leftOut
	}

	if rec.Topic != validTopic(bad.Topic) {
		e.held.Rerouted(c.from.id)
	}
	c.rec.Release()
	c.rec = *rec
	return replaced
}

// errOversized must not be a *router.Poison. The marker would count on the rules to find that failure again, and since
// they accept the row, the cleanup would delete it.
var errOversized = errors.New("its inserted values exceed the limit of its topic")

// foreseenPoison returns why a row cannot be published as it was inserted, or nil.
func (e *exceptions) foreseenPoison(c *currentRow, cause error) *Poison {
	if routed, rejected := errors.AsType[*router.Poison](cause); rejected {
		return routedPoison(routed)
	}
	if cause != nil || !e.permit.IsOversized(c.from.name, c.row.Number) {
		return nil
	}
	return &Poison{
		Reason: string(poisonrows.TooLarge), Err: errOversized,
		Position: c.position(), Table: c.rec.Table, ID: string(c.rec.ID), Topic: c.rec.Topic,
	}
}
