package fix

import (
	"slices"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/readback/verify"
)

// This file decides how each dead letter of a batch can be resolved with the help of its row. For example, the dead
// letter of an oversized row may not contain the value, and then cannot be redriven. If the operator has since made the
// row smaller, fix can publish the table's version in its place. The file only makes decisions, and does no I/O.
//
// A round sends the dead letters in the order of their topic, and a dead letter's "turn" is its place in that order.
// The table's version can be sent in that turn, which keeps the row's order. A "repair" instead publishes the row
// separately, as verify --repair would. In its turn, a dead letter's own record is preferred to the table's version.

// rowState says how a dead letter's row can help to resolve the dead letter. The order of the constants matters to
// mayDiscard.
type rowState uint8

const (
	// rowRecordNotBuilt means that the row is left for the next round, or has changed since it was compared.
	rowRecordNotBuilt rowState = iota
	// rowDelivered means that the row is already in Kafka.
	rowDelivered
	// rowPublishable means that the table's version is sent if the dead letter's own record cannot be published.
	rowPublishable
	// rowNeedsRepair means that the row cannot be sent in its dead letter's turn. fix publishes it from its table first,
	// as verify --repair would, and then plans again.
	rowNeedsRepair
	// rowNeedsProblemID means that Kafka has a record with the row's id and different values. The row is published only if
	// the operator gives fix the problem's id.
	rowNeedsProblemID
	// rowPostponed is like rowNeedsRepair, but the row has to wait for older dead letters that have its new key.
	rowPostponed
	// rowNotYetCheckable means that it is too early to tell whether the row is in Kafka.
	rowNotYetCheckable

	// In the remaining states, the row cannot help. If the dead letter's own record fails too, --give-up may discard it.

	rowMatchedByID   // a row with this id is in Kafka, but it may be a different row
	rowIDReused      // a newer row has the id
	rowGone          // the row is deleted, or the dead letter has no row id
	rowUnpublishable // the row still has no record that may be published
)

// classify returns the state of the row r for the dead letter e. r is nil if the row was not found. latest is the
// newest dead letter with the same row id. chosenByID is set if the operator has given the problem's id. premature is
// set if the comparison could not classify some rows yet, for example because an open Kafka transaction hides records.
//
// The row was looked up by id, and ids can be reused. r.match therefore says whether r is the dead letter's own row
// (sameRow), a newer row (otherRow), or possibly either (sameIDOnly). The switch asks, in this order:
//
//  1. Is it a newer row? This comes first, because such a row says nothing about the dead letter, even if it is in
//     Kafka.
//  2. Is the row in Kafka already? That resolves the dead letter only for sameRow.
//  3. Is it too early to tell? This precedes question 4, whose state would let --give-up discard the dead letter.
//  4. May the row be published at all? If Kafka has other values for its id, that also needs the problem's id.
//  5. Is it unsafe to send the row in the dead letter's turn? An Unpublishable dead letter then needs a repair. A
//     complete dead letter is left to its own record if the row's identity is uncertain.
//  6. Was the row's record built (r.tableVersion)? If so, the row is publishable.
//
// For example, a dead letter lacks its oversized value, and the operator has made the row smaller. The row is sameRow
// and is missing from Kafka, so the result is rowPublishable. If the operator has also changed the row's key, the
// result is rowNeedsRepair.
func (r *tableRow) classify(e, latest *deadletter.Entry, chosenByID, premature bool) rowState {
	if r == nil || r.findingCount == 0 {
		return rowGone
	}

	finding, match := &r.finding, r.match(e, latest)
	// Sending the row in the dead letter's turn is not always safe. In a compacted topic, the row could overwrite a newer
	// value of its key, which only a full repair guards against. A parked key cannot have a newer value. A full repair is
	// also needed if the row belongs elsewhere in the order, or may not be the dead letter's row. needsRepair applies only
	// to an Unpublishable dead letter, so a complete one can get rowPublishable despite needsGuard.
	needsGuard := finding.TopicIsCompacted && !e.ParksKey
	needsRepair := needsGuard || r.changedTopicOrKey(e) || match == sameIDOnly || r.findingCount > 1

	switch {
	case match == otherRow:
		return rowIDReused
	case finding.Status == verify.Delivered && match == sameRow:
		return rowDelivered
	case finding.Status == verify.Delivered:
		return rowMatchedByID
	case finding.Status == verify.Unknown && premature:
		return rowNotYetCheckable
	// The row was not found in Kafka, but a repair would not publish it, for example because it is still a poison row.
	case !finding.Repairable:
		return rowUnpublishable
	case finding.Status == verify.Different && !chosenByID:
		return rowNeedsProblemID
	// Only the row can resolve this dead letter, but the row cannot be sent in the dead letter's turn.
	case needsRepair && e.Unpublishable != nil:
		return rowNeedsRepair
	// The dead letter has a complete record, and the row may be a different row or is one of several with this id. Such a
	// row must not be sent in the dead letter's place.
	case match == sameIDOnly, r.findingCount > 1:
		return rowIDReused
	case r.tableVersion == nil:
		return rowRecordNotBuilt
	}
	return rowPublishable
}

// changedTopicOrKey reports whether the dead letter's own record cannot be sent, and a correction has given its row a
// different topic or key. The dead letter's offset then says nothing about the row's order within its new key. Only the
// table has that order.
func (r *tableRow) changedTopicOrKey(e *deadletter.Entry) bool {
	// topic is empty if the table has provided no record with a topic for the row, so there is nothing to compare.
	if r == nil || r.topic == "" || e.Unpublishable == nil {
		return false
	}
	return r.topic != e.Topic || r.key != e.Key
}

// deadLetterPlan says what one round can do for a batch of pending dead letters.
type deadLetterPlan struct {
	deadLetterBatch
	rowLookup

	states map[deadletter.Location]rowState // the state for each dead letter of the batch
	giveUp bool                             // the operator has agreed to discard the failed dead letters
	// whyUnrepaired explains why the repair of the rows in the state rowNeedsRepair has left some out. It is empty
	// otherwise.
	whyUnrepaired string
	// postponesBeyondBatch is set if the dead letters beyond the batch must wait for a later round. Some rows of the batch
	// are already in Kafka, so later rows may be too, and redriving their dead letters unchecked would duplicate them.
	postponesBeyondBatch bool
}

// classifyRows fills p.states from the rows that were looked up, and sets postponesBeyondBatch. p.entries is the batch,
// and p.total also counts the dead letters beyond the batch.
func (p *deadLetterPlan) classifyRows(chosenByID bool) {
	// The first comparison is that of the rows in the tables. A second one, if any, is of deleted rows from the binlog.
	premature := len(p.comparisons) > 0 && p.comparisons[0].Totals().PrematureReason != ""
	p.states = map[deadletter.Location]rowState{}
	for _, e := range p.entries {
		p.states[e.Location] = p.rows[rowIDOf(e)].classify(e, p.latest[rowIDOf(e)], chosenByID, premature)
	}

	p.postponesBeyondBatch = p.total > len(p.entries) && len(p.withState(p.entries, rowDelivered)) > 0
	p.postponeBehindParkedKeys()
}

// postponeBehindParkedKeys postpones each row that was corrected to a parked key, if an older dead letter of that key
// is in the batch. For example, row 5 has a dead letter with the key A, and row 9 had no key and was corrected to A.
// Repairing row 9 at once would publish it ahead of row 5.
func (p *deadLetterPlan) postponeBehindParkedKeys() {
	parking := map[[2]string]*deadletter.Entry{} // the first dead letter of each topic and key
	for _, e := range slices.Backward(p.entries) {
		// If e's row was itself corrected to another topic or key, it will not be published under this key, so no row has to
		// wait for it. The loop runs backward, so the first dead letter of a key overwrites the later ones.
		if e.ParksKey && !p.rows[rowIDOf(e)].changedTopicOrKey(e) {
			parking[[2]string{e.Topic, e.Key}] = e
		}
	}

	for _, e := range p.withState(p.entries, rowNeedsRepair) {
		row := p.rows[rowIDOf(e)]
		first := parking[[2]string{row.topic, row.key}]
		if first != nil && row.changedTopicOrKey(e) && mayPrecede(first, e) {
			p.states[e.Location] = rowPostponed
		}
	}
}

// mayPrecede reports whether the row of a may have been committed before the row of b. It returns true if the order is
// unknown.
func mayPrecede(a, b *deadletter.Entry) bool {
	first, _, aLogged := poison.ParsePosition(a.Position)
	second, _, bLogged := poison.ParsePosition(b.Position)
	// ParsePosition returns false for a row that the relay read from its table. If both rows came from the binlog and were
	// committed on the same server, their GTIDs give the order.
	if aLogged && bLogged && first.UUID == second.UUID {
		return first.Number <= second.Number
	}

	// A dead letter without its value has the time at which it was written, which may be later than its row's commit.
	return !a.Time.After(b.Time) || !a.ValueKept
}

// withState returns the dead letters among entries whose rows have the given state.
func (p *deadLetterPlan) withState(entries []*deadletter.Entry, state rowState) (found []*deadletter.Entry) {
	for _, e := range entries {
		if p.states[e.Location] == state {
			found = append(found, e)
		}
	}
	return found
}

// mayDiscard reports whether --give-up may discard a dead letter that fails, because fix has no other way left to
// publish it. In the state rowPublishable, a failure means that the table's version was rejected too. The result is
// false for a dead letter that has arrived since the plan was made.
func (p *deadLetterPlan) mayDiscard(e *deadletter.Entry) bool {
	state := p.states[e.Location]
	// The row cannot help if it still needs a repair after one was tried, or in any state from rowMatchedByID on. A dead
	// letter that is not in the plan gets the zero state, rowRecordNotBuilt.
	repairFailed := state == rowNeedsRepair && p.whyUnrepaired != ""
	return state == rowPublishable || repairFailed || state >= rowMatchedByID
}

// repairOptionsFor tells the package deadletter what it may do for a dead letter besides sending the dead letter's own
// record. It is used as deadletter.Plan.RepairOptions.
func (p *deadLetterPlan) repairOptionsFor(e *deadletter.Entry) deadletter.RepairOptions {
	state, planned := p.states[e.Location]
	unknown := p.postponesBeyondBatch && !planned
	r := deadletter.RepairOptions{
		Delivered: state == rowDelivered, Postponed: unknown || state == rowPostponed, GiveUp: p.giveUp && p.mayDiscard(e),
	}
	if state == rowPublishable {
		r.Corrected = p.rows[rowIDOf(e)].tableVersion
	}
	return r
}

// whyRowUnusable explains to the operator why a failed dead letter could not be resolved through its row. It returns ""
// if the table's version was tried, because the failure itself is then the explanation.
func (p *deadLetterPlan) whyRowUnusable(e *deadletter.Entry) string {
	switch state := p.states[e.Location]; {
	case state == rowPublishable:
		return ""
	case state == rowNeedsRepair:
		return p.whyUnrepaired
	case state == rowRecordNotBuilt:
		return "the dead letter's row is new or has just changed"
	case state == rowNeedsProblemID:
		return "Kafka has a record with the same id but different values, which happens after an UPDATE or when an id " +
			"is reused"
	case state == rowIDReused, state == rowMatchedByID:
		return "a newer row has reused the id of the dead letter's row"
	case state == rowGone && e.ID == "":
		return "the dead letter does not identify its row, because the rule has no header with {id}"
	case state == rowGone:
		return "the dead letter's row was not found"
	}
	return "its row cannot be published either: " + p.rows[rowIDOf(e)].finding.Detail
}
