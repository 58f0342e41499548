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

// proof is what its status shows about a problem's row. The zero value shows nothing.
type proof uint8

const (
	unproven  proof = iota // Kafka may lack it
	lacking                // Kafka lacks it, and a repair publishes it if it can
	elsewhere              // the relay or its dead letter accounts for it
	settled                // Kafka has it, or was never to have it
)

func (p proof) closes() bool { return p == settled || p == elsewhere }

// subject is the kind of row that a problem has.
type subject uint8

const (
	lostRow    subject = iota // part of a possible loss
	keptRow                   // pending, or that of a dead letter
	changedRow                // updated after its INSERT
	skippedRow
	// correctedRow may be listed as changed because of the UPDATE that corrected bad rows. If such a row is still
	// skipped, either the operator has discarded it or the list of skipped rows reports it.
	correctedRow
	subjects
)

// proofs has a column for each subject: lost, kept, changed, skipped, corrected.
var proofs = map[verify.Status][subjects]proof{
	verify.Delivered:     {settled, settled, settled, settled, settled},
	verify.Compacted:     {settled, settled, settled, settled, settled},
	verify.Missing:       {lacking, lacking, lacking, lacking, lacking},
	verify.Different:     {lacking, lacking, lacking, lacking, lacking},
	verify.Unknown:       {unproven, unproven, unproven, unproven, unproven},
	verify.Expired:       {unproven, unproven, unproven, unproven, unproven},
	verify.BeforeHistory: {unproven, unproven, unproven, unproven, unproven},
	verify.Skipped:       {settled, unproven, unproven, unproven, elsewhere},
	verify.BeforeStart:   {settled, unproven, unproven, unproven, unproven},
	verify.DeadLettered:  {elsewhere, elsewhere, elsewhere, elsewhere, elsewhere},
	verify.InFlight:      {elsewhere, elsewhere, unproven, unproven, unproven},
	verify.Ignored:       {settled, settled, settled, unproven, settled},
}

// proofOf returns what a status shows about a row of a problem with some code.
func (j *Job) proofOf(code problem.Code, status verify.Status) proof {
	if status == verify.InFlight && j.Config.Source.Polls() { // it is pending again, and is read as it is now
		return elsewhere
	}
	return proofs[status][subjectOf(code)]
}

func subjectOf(code problem.Code) subject {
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

// unsettled returns the statuses that keep the problem open.
func (in *incident) unsettled() []verify.Status {
	closes := func(s verify.Status) bool { return in.proofOf(in.problem.Code, s).closes() }
	return slices.DeleteFunc(verify.Statuses(), closes)
}

// byCommand reports whether a repair, a replay or a permit has published a row. One that the relay has published by
// itself may only have reused the id of a problem's row.
func byCommand(f *verify.Finding) bool { return f.Status == verify.Delivered && !f.PublishedByRelay }

// allDelivered is the proof for a problem that ends beside another, without a plan of its own.
func allDelivered(t *verify.Report) bool {
	return len(t.IncompleteReasons) == 0 && t.Counts[verify.Delivered] == t.Rows
}
