package fix

import (
	"slices"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/readback/verify"
)

// rowState is what its row can do for a dead letter.
type rowState uint8

const (
	rowUnread          rowState = iota // it is left to the next round, or has changed since its comparison
	rowDelivered                       // Kafka has it
	rowPublishable                     // its record is sent if that of the dead letter cannot be
	rowNeedsRepair                     // a repair must publish it, before the dead letters are planned again
	rowNeedsProblemID                  // Kafka has its id with other values, so it stands in only if the operator asks
	rowPostponed                       // it is repaired once the older dead letters of its new key have ended
	rowNotYetCheckable                 // it is too early to know whether Kafka has it

	// With these, a dead letter whose own record fails can be given up.

	rowMatchedByID   // only its id connects the dead letter with a delivered row
	rowIDReused      // a newer row has its id
	rowGone          // it is deleted, or the dead letter does not name it
	rowUnpublishable // it still has no record, or none that may be published
)

// classify decides for one dead letter. latest is the last one with its id, and named is incident.named.
func (r *tableRow) classify(e, latest *deadletter.Entry, chosenByID, premature bool) rowState {
	if r == nil || r.findingCount == 0 {
		return rowGone
	}
	f, match := &r.finding, r.match(e, latest)
	// A repair does not overwrite a newer value in a compacted topic. A parked key has none.
	needsGuard := f.TopicIsCompacted && !e.ParksKey
	needsRepair := needsGuard || r.changedTopicOrKey(e) || match == sameIDOnly || r.findingCount > 1

	switch {
	case match == otherRow:
		return rowIDReused
	case f.Status == verify.Delivered && match == sameRow:
		return rowDelivered
	case f.Status == verify.Delivered:
		return rowMatchedByID
	case f.Status == verify.Unknown && premature:
		return rowNotYetCheckable
	case !f.Repairable:
		return rowUnpublishable
	case f.Status == verify.Different && !chosenByID:
		return rowNeedsProblemID
	case needsRepair && e.Unpublishable != nil:
		return rowNeedsRepair
	case match == sameIDOnly, r.findingCount > 1:
		return rowIDReused
	case r.tableVersion == nil:
		return rowUnread
	}
	return rowPublishable
}

// changedTopicOrKey reports whether a correction has given the row of an unpublishable dead letter another topic or key. The
// place of that dead letter then says nothing about its order, which only the table knows.
func (r *tableRow) changedTopicOrKey(e *deadletter.Entry) bool {
	if r == nil || r.topic == "" || e.Unpublishable == nil {
		return false
	}
	return r.topic != e.Topic || r.key != e.Key
}

// deadLetterPlan is what one round of fix can do for the waiting dead letters of a topic.
type deadLetterPlan struct {
	deadLetterBatch
	rowLookup

	states map[deadletter.Location]rowState // of first
	giveUp bool
	// whyUnrepaired says why a repair has left rows out, or is empty.
	whyUnrepaired string
	// postponesUnread is set if Kafka may well have the rows that were not looked up, because it has others.
	postponesUnread bool
}

func (p *deadLetterPlan) classifyRows(chosenByID bool) {
	premature := len(p.comparisons) > 0 && p.comparisons[0].Totals().PrematureReason != ""
	p.states = map[deadletter.Location]rowState{}
	for _, e := range p.entries {
		p.states[e.Location] = p.rows[rowIDOf(e)].classify(e, p.latest[rowIDOf(e)], chosenByID, premature)
	}
	p.postponesUnread = p.total > len(p.entries) && len(p.withState(p.entries, rowDelivered)) > 0
	p.postponeBehindParkedKeys()
}

// postponeBehindParkedKeys lets a row that was corrected to a parked key wait for the older dead letters of that key.
func (p *deadLetterPlan) postponeBehindParkedKeys() {
	parking := map[[2]string]*deadletter.Entry{} // the first of each topic and key
	for _, e := range slices.Backward(p.entries) {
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

// mayPrecede reports whether the row of one dead letter may have been committed before that of another.
func mayPrecede(a, b *deadletter.Entry) bool {
	first, aLogged := transactionOf(a)
	second, bLogged := transactionOf(b)
	if aLogged && bLogged && first.UUID == second.UUID {
		return first.Number <= second.Number
	}
	return !a.Time.After(b.Time) || !a.ValueKept // without its value, it has the time at which it was written
}

func (p *deadLetterPlan) withState(entries []*deadletter.Entry, state rowState) (found []*deadletter.Entry) {
	for _, e := range entries {
		if p.states[e.Location] == state {
			found = append(found, e)
		}
	}
	return found
}

// mayDiscard reports whether a pass has tried all that can be done for a dead letter. That is never so for one that has
// arrived since the plan.
func (p *deadLetterPlan) mayDiscard(e *deadletter.Entry) bool {
	state := p.states[e.Location]
	repairFailed := state == rowNeedsRepair && p.whyUnrepaired != ""
	return state == rowPublishable || repairFailed || state >= rowMatchedByID
}

// remedy implements deadletter.Plan.Remedy.
func (p *deadLetterPlan) remedy(e *deadletter.Entry) deadletter.RepairOptions {
	state, planned := p.states[e.Location]
	unknown := p.postponesUnread && !planned
	r := deadletter.RepairOptions{
		Delivered: state == rowDelivered, Postponed: unknown || state == rowPostponed, GiveUp: p.giveUp && p.mayDiscard(e),
	}
	if state == rowPublishable {
		r.Corrected = p.rows[rowIDOf(e)].tableVersion
	}
	return r
}

// whyRowUnusable says why its row does not end a dead letter, or "" if it was tried.
func (p *deadLetterPlan) whyRowUnusable(e *deadletter.Entry) string {
	switch state := p.states[e.Location]; {
	case state == rowPublishable:
		return ""
	case state == rowNeedsRepair:
		return p.whyUnrepaired
	case state == rowUnread:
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
	return "the row in the table cannot be published either: " + p.rows[rowIDOf(e)].finding.Detail
}
