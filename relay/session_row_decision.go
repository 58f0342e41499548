package relay

import (
	"context"
	"errors"
	"log/slog"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/relay/hold"
	"outbox-relay/router"
)

// The pump normally publishes each row as its rule says. The exceptions come from earlier events: a rejection by Kafka,
// a stall in the previous session, a skip of a topic, or a permit from fix. Several exceptions can apply to one row,
// and applying them in the wrong order would lose or duplicate the row. This file therefore decides them in one place.
//
// For each row, the pump calls haltIfKnownPoison, routes the row, calls decide, and carries out the returned action.

// rowAction is what the pump does with a routed row.
type rowAction uint8

const (
	actionPublish   rowAction = iota // the record is complete, and is published
	actionIgnore                     // no rule matches the row, and the table ignores such rows
	actionOmit                       // the row is already published, or a permit discards it
	actionSkipTopic                  // the row is valid, but the operator has skipped its topic
	actionReject                     // the row has no complete record, so the poison policy applies
)

// rowDecision is an action, with the details that the pump needs to carry it out. For actionReject, the pump applies
// the poison policy only if cause is a *router.Poison, and otherwise fails with that error. The skip then only keeps
// the row's dead letter from queuing behind the skipped topic.
type rowDecision struct {
	action rowAction
	cause  error                 // for actionReject, the error of the router or the encoder
	skip   *checkpoint.TopicSkip // the skip that covers the row; set for actionSkipTopic, and possibly for actionReject
}

// hasRecord reports whether the pump goes on to process the row's record, which may end as a dead letter.
func (d rowDecision) hasRecord() bool { return d.action != actionIgnore && d.action != actionOmit }

// rowDecider applies the exceptions to each row. Usually none applies. They are checked in this order:
//
//  1. A known poison row halts the relay before the row is routed. With exactly-once delivery, Kafka rejected this row
//     in the previous session, and sending it again would abort another Kafka transaction.
//  2. A row that an earlier session processed during a stall is omitted. The later steps would process the row a second
//     time, and so publish it or list it as skipped twice.
//  3. A valid row that is covered by a skip of its topic is skipped. This step comes before the value is encoded with
//     its schema, because an unavailable schema may be the cause of the stall. A row that the router rejects was never
//     waiting for the topic, so its own poison policy applies instead.
//  4. If a row would halt the relay and is listed in the permit, the row is replaced by its corrected version or
//     omitted. This step comes after encoding, because the schema may be what rejects the row. The corrected row may
//     have another topic, so step 3 is repeated for it. Step 2 is not repeated: if the new topic was not stalled, step
//     2 would wrongly conclude that the corrected row had been published.
//
// Only the pump's goroutine uses a rowDecider.
type rowDecider struct {
	knownPoison  *knownPoison   // for step 1; may be nil
	rereadFilter *rereadFilter  // for step 2; nil if there are no rows to omit
	skips        *topicSkips    // for step 3
	permit       *permit.Cursor // for step 4; nil if no row of a permit remains to be read

	encoder  *retryingEncoder // encodes values with their schema; nil without Rules.Encoder
	poison   *poisonHandler   // has the poison policies, and reports failed rows
	held     *hold.Ledger     // tracks how far each topic is published during a stall
	activity *activity        // tells the watchdog when the pump is waiting for a server
	log      *slog.Logger
}

func newRowDecider(s *session) rowDecider {
	return rowDecider{
		knownPoison: s.knownPoison, rereadFilter: newRereadFilter(s.stalls), skips: &s.stalls.skips, permit: s.permit,
		encoder: s.encoder, poison: s.poison, held: s.stalls.held, activity: &s.activities.pump, log: s.log,
	}
}

// beginTransaction must be called for each result of the binlog reader, before its rows. It drops the filter of step 2
// once the session has read past the earlier stall.
func (r *rowDecider) beginTransaction(tx *binlog.Transaction) {
	if r.rereadFilter != nil {
		r.rereadFilter = r.rereadFilter.beginTransaction(tx)
	}
}

// wasReadDuringStall reports whether an earlier session already read the transaction during a stall.
func (r *rowDecider) wasReadDuringStall(id gtid.GTID) bool {
	return r.rereadFilter != nil && r.rereadFilter.replay.Seen(id)
}

// knownPoison is a row that the broker rejected inside a Kafka transaction. The next session halts before it, so that
// the earlier rows can be committed.
type knownPoison struct {
	poison *poison.Poison
	row    int
}

// reached reports whether a row is the poison row or a later one of its transaction. k may be nil.
func (k *knownPoison) reached(name []byte, row int) bool {
	return k != nil && row >= k.row && string(name) == k.poison.GTID
}

// haltIfKnownPoison returns a *HaltError if Kafka rejected the current row in the previous session, and otherwise nil.
func (r *rowDecider) haltIfKnownPoison(c *currentRow) error {
	// reached is true for the rejected row and for any later row of its transaction, and false if knownPoison is nil.
	// commitMicros is the original commit time, which tells transactions with the same GTID apart.
	if r.knownPoison.reached(c.from.name, c.row.Number) {
		return &HaltError{Poison: r.knownPoison.poison, commitMicros: c.from.commitMicros}
	}
	return nil
}

// decide applies steps 2 to 4 to the current row. It may encode or replace c.rec, and may block for the network to do
// so. outcome and routeErr are the results of routing the row. The outcome also says what is in c.rec:
//   - Routed: the record is complete, except that its value is not yet encoded with a schema.
//   - Ignored: there is no record and no error.
//   - Unmatched or Rejected: routeErr is a *router.Poison. The record has the parts that could be rendered, for a dead
//     letter, and its Topic is empty unless the topic is valid.
//   - 0: routeErr is not about a poison row, and c.rec may still hold the previous row's record.
func (r *rowDecider) decide(ctx context.Context, c *currentRow, outcome router.Outcome, routeErr error) rowDecision {
	// Every row passes here. Normally there is no skip and no rereadFilter, so steps 2 and 3 find nothing, and the row
	// goes on to skipOrEncode.
	//
	// The skip belongs to step 3, but is looked up first, because step 2 needs publishedBeforeSkip: the row's topic was
	// skipped, but this row was no longer waiting by then.
	skip, publishedBeforeSkip := r.skips.findAndCount(&c.rec, &c.from, c.row.Number)

	// Step 2.
	rereads := r.rereadFilter != nil && outcome != 0 // an error other than a poison row must not be hidden
	if rereads && r.rereadFilter.omitIfPublished(c.rec.Topic, routeErr, publishedBeforeSkip, c.from.name, c.row.Number) {
		return rowDecision{action: actionOmit}
	}

	// Step 3. Every outcome other than Ignored and Routed has an error, and leaves the row rejected.
	d := rowDecision{action: actionReject, cause: routeErr, skip: skip}
	switch outcome {
	case router.Ignored:
		return rowDecision{action: actionIgnore}
	case router.Routed:
		d = r.skipOrEncode(ctx, &c.rec, skip)
	}

	// Step 4. A row that is skipped with its topic cannot halt the relay, so it needs no permit.
	if r.permit == nil || d.action == actionSkipTopic {
		return d
	}

	switch r.applyPermit(ctx, c, d.cause) {
	case permitOmitsRow:
		return rowDecision{action: actionOmit}
	case permitReplacesRow:
		skip, _ = r.skips.findAndCount(&c.rec, &c.from, c.row.Number)
		return r.skipOrEncode(ctx, &c.rec, skip)
	}
	return d
}

// skipOrEncode decides on a record that the router has accepted. If skip is not nil, the row is skipped. Otherwise the
// record is encoded with its schema, if it has one, and is rejected if that fails.
func (r *rowDecider) skipOrEncode(ctx context.Context, rec *router.Record, skip *checkpoint.TopicSkip) rowDecision {
	if skip != nil {
		return rowDecision{action: actionSkipTopic, skip: skip}
	}

	// The encoder may wait for the Schema Registry. The pump sets the phase again for its next step.
	if r.encoder != nil {
		r.activity.enter(phaseWaiting)
		if err := r.encoder.encode(ctx, rec); err != nil {
			return rowDecision{action: actionReject, cause: err}
		}
	}
	return rowDecision{action: actionPublish}
}

// permitResult is what a permit does with the current row.
type permitResult uint8

const (
	permitNotApplied  permitResult = iota // the permit does not change the decision
	permitOmitsRow                        // the row is discarded, or its corrected version is already published
	permitReplacesRow                     // c.rec has been replaced by the record of the corrected row
)

// applyPermit applies step 4. cause is the error from routing or encoding the row, or nil. The permit applies only to a
// row that would halt the relay, so a stored skip of the row and any other poison policy take precedence. See
// internal/permit/DESIGN.md.
func (r *rowDecider) applyPermit(ctx context.Context, c *currentRow, cause error) permitResult {
	bad := r.predictPoison(c, cause)
	if bad == nil {
		return permitNotApplied
	}
	if policy, _ := r.poison.policy(bad, c.rec.Rule); policy.Action != poison.Halt {
		return permitNotApplied
	}

	// The permit lists the row only if all these fields match, including the reason. readMicros is the commit time as read
	// from this server, which on some servers differs from the original time in commitMicros.
	insert := permit.Insert{
		Name: permit.NameOf(&c.row), GTID: string(c.from.name), Number: c.row.Number,
		CommitMicros: c.from.readMicros, Reason: router.Reason(bad.Reason),
	}

	log := r.log.With("reason", bad.Reason, "position", bad.Position, "table", bad.Table, "id", bad.IDText())
	r.activity.enter(phaseWaiting)
	// ConsumeRow may read the row from its table. The state is empty if the permit does not list the INSERT, and after any
	// error, which includes a row that has changed since fix counted it.
	state, rec, err := r.permit.ConsumeRow(ctx, insert)
	if err != nil {
		log.Warn("cannot read the corrected version of a poison row", "err", err)
	}

	if state == "" { // the permit does not allow this row, so the relay halts
		return permitNotApplied
	}
	// After the permit's last row, later rows need not be looked up.
	if r.permit.IsLast(insert) {
		r.permit = nil
	}

	// The marker and the audit read only the INSERT from the binlog, and Kafka never gets the inserted values. Both must
	// therefore treat the row as skipped, even if its corrected version is published.
	r.poison.reportFailure(bad)
	r.poison.onSkipped(bad.Position)
	// IsLost means that the row is still poison or has been deleted from its table, so no version of it can be published.
	if state.IsLost() {
		log.Warn("poison record discarded by the operator")
	}
	// ConsumeRow returns a record only for a corrected row that has yet to be published.
	if rec == nil {
		return permitOmitsRow
	}

	// After a crash during a stall, step 2 would look at the INSERT's topic, and could omit the row although its corrected
	// record was still waiting for another topic. NoteRerouted prevents that: until the checkpoint has advanced past this
	// transaction, a restart omits no rows.
	if rec.Topic != poison.ValidTopicOrEmpty(bad.Topic) {
		r.held.NoteRerouted(c.from.id)
	}
	c.rec.Release()
	c.rec = *rec
	return permitReplacesRow
}

// errOversized is the cause for a row that fix has found too large for its topic. It must not be a *router.Poison. The
// marker does not store such failures, because it expects to find them again by routing the row. But the rules accept
// an oversized row, so the cleanup would treat the row as published and delete it.
var errOversized = errors.New("its inserted values exceed the limit of its topic")

// predictPoison returns the reason why the current row cannot be published with its inserted values, or nil. Either the
// router or the encoder has rejected the row (cause), or the permit lists the row as too large for its topic.
func (r *rowDecider) predictPoison(c *currentRow, cause error) *poison.Poison {
	if routed, rejected := errors.AsType[*router.Poison](cause); rejected {
		return poison.FromRouter(routed)
	}
	if cause != nil || !r.permit.IsOversized(c.from.name, c.row.Number) {
		return nil
	}
	return &poison.Poison{
		Reason: string(poison.TooLarge), Err: errOversized,
		Position: c.position(), Table: c.rec.Table, ID: string(c.rec.ID), Topic: c.rec.Topic,
	}
}
