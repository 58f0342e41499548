package fix

import (
	"slices"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/verify"
)

// A comparison with Kafka gives each row a status (verify.Status). This file decides which statuses allow fix to close
// the row's problem. With any other status, closing needs the operator's answer or --give-up (see loss_risk.go).
//
// The same status means different things for different problems. Suppose that row 7 has the status "in flight", because
// the checkpoint has not reached it. If row 7 is part of a possible loss, the relay will still publish it, so the
// problem may be closed. If row 7 is listed as skipped, the relay has already dropped it and only the checkpoint is
// behind, so closing the problem would lose the row.

// deliveryState is what a row's status means for the problem that contains the row.
type deliveryState uint8

const (
	deliveryUnknown          deliveryState = iota // the row may be missing from Kafka
	deliveryMissing                               // the row is missing, and fix publishes it if it can
	deliveryTrackedElsewhere                      // the relay will publish the row, or another problem reports it
	deliveryComplete                              // the row is in Kafka, or was never meant to be published
)

func (p deliveryState) allowsClosing() bool {
	return p == deliveryComplete || p == deliveryTrackedElsewhere
}

// rowKind says how a row came to be part of a problem. It selects a column of deliveryStates.
type rowKind uint8

const (
	lostRow    rowKind = iota // part of a possible loss, or not checked by the audit
	keptRow                   // a pending row, or the row of a dead letter
	changedRow                // updated after its INSERT
	skippedRow                // dropped by the relay, or the cause of a halt or a stall
	// correctedRow is a changed row whose UPDATE may have been the operator's correction of a poison row. If such a row
	// still has the status "skipped", it does not keep the list of changed rows open: either the operator has discarded
	// the row, or the list of skipped rows reports it.
	correctedRow
	numRowKinds
)

// deliveryStates gives the meaning of each status for each rowKind. The columns are lostRow, keptRow, changedRow,
// skippedRow and correctedRow.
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
	verify.DeadLettered: {
		deliveryTrackedElsewhere, deliveryTrackedElsewhere, deliveryTrackedElsewhere,
		deliveryTrackedElsewhere, deliveryTrackedElsewhere,
	},
	verify.InFlight: {
		deliveryTrackedElsewhere, deliveryTrackedElsewhere, deliveryUnknown, deliveryUnknown, deliveryUnknown,
	},
	verify.Ignored: {deliveryComplete, deliveryComplete, deliveryComplete, deliveryUnknown, deliveryComplete},
}

// deliveryStateOf returns what a status means for a row of a problem with the given code.
func (j *Job) deliveryStateOf(code problem.Code, status verify.Status) deliveryState {
	// In poll mode, a row that is in flight is pending in its table, so the poller will publish its current values.
	if status == verify.InFlight && j.Config.Source.Polls() {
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

// blockingStatuses returns the statuses that keep the problem of this run open.
func (pr *problemRun) blockingStatuses() []verify.Status {
	closes := func(s verify.Status) bool { return pr.deliveryStateOf(pr.problem.Code, s).allowsClosing() }
	return slices.DeleteFunc(verify.Statuses(), closes)
}

// isRepaired reports whether a row was published by fix, replay or verify --repair, or by the relay under a permit. A
// row that the relay has published in the normal way does not count, because it may be a newer row that has reused the
// id of the problem's row.
func isRepaired(f *verify.Finding) bool { return f.Status == verify.Delivered && !f.PublishedByRelay }

// allDelivered reports whether a comparison has examined every row and found each one in Kafka. This stricter test is
// used to close a problem as a side effect of other work, when the operator has seen no plan for that problem.
func allDelivered(t *verify.Report) bool {
	return len(t.IncompleteReasons) == 0 && t.Counts[verify.Delivered] == t.Rows
}
