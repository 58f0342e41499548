package fix

import (
	"slices"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/verify"
)

// A problem closes only on proof, on the operator's answer, or with --give-up. This file says what proof is.
//
// One status means different things for different rows. Say that row 7 is in flight. If it is part of a possible loss,
// the relay will publish it. If it is listed as skipped, the relay has dropped it already, and only the checkpoint has
// yet to pass it. Closing that problem would lose the row.

// deliveryState is what its status shows about a problem's row. The zero value shows nothing.
type deliveryState uint8

const (
	deliveryUnknown          deliveryState = iota // Kafka may lack it
	deliveryMissing                               // Kafka lacks it, and a repair publishes it if it can
	deliveryTrackedElsewhere                      // the relay or its dead letter accounts for it
	deliveryComplete                              // Kafka has it, or was never to have it
)

func (p deliveryState) allowsClosing() bool {
	return p == deliveryComplete || p == deliveryTrackedElsewhere
}

// rowKind is the kind of row that a problem has.
type rowKind uint8

const (
	lostRow    rowKind = iota // part of a possible loss
	keptRow                   // pending, or that of a dead letter
	changedRow                // updated after its INSERT
	skippedRow
	// correctedRow may be listed as changed because of the UPDATE that corrected bad rows. If such a row is still
	// skipped, either the operator has discarded it or the list of skipped rows reports it.
	correctedRow
	numRowKinds
)

// deliveryStates has a column for each subject: lost, kept, changed, skipped, corrected.
var deliveryStates = map[verify.Status][numRowKinds]deliveryState{
	verify.Delivered:     {deliveryComplete, deliveryComplete, deliveryComplete, deliveryComplete, deliveryComplete},
	verify.Compacted:     {deliveryComplete, deliveryComplete, deliveryComplete, deliveryComplete, deliveryComplete},
	verify.Missing:       {deliveryMissing, deliveryMissing, deliveryMissing, deliveryMissing, deliveryMissing},
	verify.Different:     {deliveryMissing, deliveryMissing, deliveryMissing, deliveryMissing, deliveryMissing},
	verify.Unknown:       {deliveryUnknown, deliveryUnknown, deliveryUnknown, deliveryUnknown, deliveryUnknown},
	verify.Expired:       {deliveryUnknown, deliveryUnknown, deliveryUnknown, deliveryUnknown, deliveryUnknown},
	verify.BeforeHistory: {deliveryUnknown, deliveryUnknown, deliveryUnknown, deliveryUnknown, deliveryUnknown},
	verify.Skipped:       {deliveryComplete, deliveryUnknown, deliveryUnknown, deliveryUnknown, deliveryTrackedElsewhere},
	verify.BeforeStart:   {deliveryComplete, deliveryUnknown, deliveryUnknown, deliveryUnknown, deliveryUnknown},
	verify.DeadLettered:  {deliveryTrackedElsewhere, deliveryTrackedElsewhere, deliveryTrackedElsewhere, deliveryTrackedElsewhere, deliveryTrackedElsewhere},
	verify.InFlight:      {deliveryTrackedElsewhere, deliveryTrackedElsewhere, deliveryUnknown, deliveryUnknown, deliveryUnknown},
	verify.Ignored:       {deliveryComplete, deliveryComplete, deliveryComplete, deliveryUnknown, deliveryComplete},
}

// deliveryStateOf returns what a status shows about a row of a problem with some code.
func (j *Job) deliveryStateOf(code problem.Code, status verify.Status) deliveryState {
	if status == verify.InFlight && j.Config.Source.Polls() { // it is pending again, and is read as it is now
		return deliveryTrackedElsewhere
	}
	return deliveryStates[status][rowKindOf(code)]
}

func rowKindOf(code problem.Code) rowKind {
	switch code {
	case problem.PossibleLoss, problem.AuditUnknown:
		return lostRow
	case problem.RowsPending, problem.DeadLetters:
		return keptRow
	case problem.RowsFilled, problem.RowsUpdated:
		return changedRow
	}
	return skippedRow
}

// blockingStatuses returns the statuses that keep the problem open.
func (pr *problemRun) blockingStatuses() []verify.Status {
	closes := func(s verify.Status) bool { return pr.deliveryStateOf(pr.problem.Code, s).allowsClosing() }
	return slices.DeleteFunc(verify.Statuses(), closes)
}

// isRepaired reports whether a repair, a replay or a permit has published a row. One that the relay has published by
// itself may only have reused the id of a problem's row.
func isRepaired(f *verify.Finding) bool { return f.Status == verify.Delivered && !f.PublishedByRelay }

// allDelivered is the proof for a problem that ends beside another, without a plan of its own.
func allDelivered(t *verify.Report) bool {
	return len(t.IncompleteReasons) == 0 && t.Counts[verify.Delivered] == t.Rows
}
