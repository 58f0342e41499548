package fix

import (
	"slices"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/readback/verify"
)

// rowUse is what its row can do for a dead letter.
type rowUse uint8

const (
	rowUnread    rowUse = iota // it is left to the next round, or has changed since its comparison
	rowDelivered               // Kafka has it
	rowStandsIn                // its record is sent if that of the dead letter cannot be
	rowRepaired                // a repair must publish it, before the dead letters are planned again
	rowNeedsID                 // Kafka has its id with other values, so it stands in only if the operator asks
	rowLater                   // it is repaired once the older dead letters of its new key have ended
	rowHidden                  // it is too early to know whether Kafka has it

	// With these, a dead letter whose own record fails can be given up.

	rowUnsure  // only its id connects the dead letter with a delivered row
	rowReused  // a newer row has its id
	rowGone    // it is deleted, or the dead letter does not name it
	rowUseless // it still has no record, or none that may be published
)

// useFor decides for one dead letter. latest is the last one with its id, and named is incident.named.
func (r *tableRow) useFor(e, latest *deadletter.Entry, named, premature bool) rowUse {
	if r == nil || r.findings == 0 {
		return rowGone
	}
	f, identity := &r.finding, r.identityOf(e, latest)
	// A repair does not overwrite a newer value in a compacted topic. A parked key has none.
	needsGuard := f.TopicIsCompacted && !e.ParksKey
	needsRepair := needsGuard || r.movedFrom(e) || identity == byIDAlone || r.findings > 1

	switch {
	case identity == otherRow:
		return rowReused
	case f.Status == verify.Delivered && identity == sameRow:
		return rowDelivered
	case f.Status == verify.Delivered:
		return rowUnsure
	case f.Status == verify.Unknown && premature:
		return rowHidden
	case !f.Repairable:
		return rowUseless
	case f.Status == verify.Different && !named:
		return rowNeedsID
	case needsRepair && e.Unpublishable != nil:
		return rowRepaired
	case identity == byIDAlone, r.findings > 1:
		return rowReused
	case r.standIn == nil:
		return rowUnread
	}
	return rowStandsIn
}

// movedFrom reports whether a correction has given the row of an unpublishable dead letter another topic or key. The
// place of that dead letter then says nothing about its order, which only the table knows.
func (r *tableRow) movedFrom(e *deadletter.Entry) bool {
	if r == nil || r.topic == "" || e.Unpublishable == nil {
		return false
	}
	return r.topic != e.Topic || r.key != e.Key
}

// letterPlan is what one round of fix can do for the waiting dead letters of a topic.
type letterPlan struct {
	letterList
	lookUp

	uses   map[deadletter.Location]rowUse // of first
	giveUp bool
	// unrepaired says why a repair has left rows out, or is empty.
	unrepaired string
	// postpones is set if Kafka may well have the rows that were not looked up, because it has others.
	postpones bool
}

func (p *letterPlan) decide(named bool) {
	premature := len(p.comparisons) > 0 && p.comparisons[0].Totals().PrematureReason != ""
	p.uses = map[deadletter.Location]rowUse{}
	for _, e := range p.first {
		p.uses[e.Location] = p.rows[rowOf(e)].useFor(e, p.latest[rowOf(e)], named, premature)
	}
	p.postpones = p.count > len(p.first) && len(p.withUse(p.first, rowDelivered)) > 0
	p.keepBehindOlder()
}

// keepBehindOlder lets a row that was corrected to a parked key wait for the older dead letters of that key.
func (p *letterPlan) keepBehindOlder() {
	parking := map[[2]string]*deadletter.Entry{} // the first of each topic and key
	for _, e := range slices.Backward(p.first) {
		if e.ParksKey && !p.rows[rowOf(e)].movedFrom(e) {
			parking[[2]string{e.Topic, e.Key}] = e
		}
	}

	for _, e := range p.withUse(p.first, rowRepaired) {
		row := p.rows[rowOf(e)]
		first := parking[[2]string{row.topic, row.key}]
		if first != nil && row.movedFrom(e) && mayPrecede(first, e) {
			p.uses[e.Location] = rowLater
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

func (p *letterPlan) withUse(letters []*deadletter.Entry, use rowUse) (found []*deadletter.Entry) {
	for _, e := range letters {
		if p.uses[e.Location] == use {
			found = append(found, e)
		}
	}
	return found
}

// mayGiveUp reports whether a pass has tried all that can be done for a dead letter. That is never so for one that has
// arrived since the plan.
func (p *letterPlan) mayGiveUp(e *deadletter.Entry) bool {
	use := p.uses[e.Location]
	repairFailed := use == rowRepaired && p.unrepaired != ""
	return use == rowStandsIn || repairFailed || use >= rowUnsure
}

// remedy implements deadletter.Plan.Remedy.
func (p *letterPlan) remedy(e *deadletter.Entry) deadletter.RepairOptions {
	use, planned := p.uses[e.Location]
	unknown := p.postpones && !planned
	r := deadletter.RepairOptions{
		Delivered: use == rowDelivered, Postponed: unknown || use == rowLater, GiveUp: p.giveUp && p.mayGiveUp(e),
	}
	if use == rowStandsIn {
		r.Corrected = p.rows[rowOf(e)].standIn
	}
	return r
}

// whyNoRow says why its row does not end a dead letter, or "" if it was tried.
func (p *letterPlan) whyNoRow(e *deadletter.Entry) string {
	switch use := p.uses[e.Location]; {
	case use == rowStandsIn:
		return ""
	case use == rowRepaired:
		return p.unrepaired
	case use == rowUnread:
		return "the dead letter's row is new or has just changed"
	case use == rowNeedsID:
		return "Kafka has a record with the same id but different values, which happens after an UPDATE or when an id " +
			"is reused"
	case use == rowReused, use == rowUnsure:
		return "a newer row has reused the id of the dead letter's row"
	case use == rowGone && e.ID == "":
		return "the dead letter does not identify its row, because the rule has no header with {id}"
	case use == rowGone:
		return "the dead letter's row was not found"
	}
	return "the row in the table cannot be published either: " + p.rows[rowOf(e)].finding.Detail
}
