package cleanup

import (
	"slices"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/table/outbox"
)

// This file decides which open possible losses block a DELETE. While records may be missing from Kafka, the rows in the
// outbox table may be the only copies from which to repair the loss. But if every loss blocked every DELETE, a table
// that is meant to stay small would grow until an operator reacts. So the losses that block depend on the evidence and
// on the table's policy.
//
// For example, suppose that a topic was re-created. Retention then stops deleting. A table with action: delete, no
// delay and no audit still has each row deleted once Kafka has acknowledged the row. Decide applies these rules by
// calling Losses.Hold.

var (
	// kafkaLossReasons are the kinds of loss in which Kafka may no longer have a record that it has acknowledged.
	kafkaLossReasons = []loss.Reason{loss.KafkaTruncated, loss.KafkaCluster, loss.KafkaMarker}

	// LossesVoidingAudit are the kinds of loss during which the audit's progress does not show that a row is in Kafka. The
	// audit itself reports the first two kinds. After a reset of the binlog or a move to another server, new rows can
	// reuse GTIDs and ids that the audit has already checked. After a loss in Kafka, records that the audit has found may
	// be gone.
	LossesVoidingAudit = append([]loss.Reason{loss.Audit, loss.Unaudited, loss.BinlogReset, loss.OtherServer},
		kafkaLossReasons...)
)

// Losses are the open possible losses of a relay. The zero value means that the losses are unknown, for example because
// the checkpoint could not be read. Every kind of loss then counts as open.
type Losses struct {
	known bool
	open  loss.List
}

// OpenLosses returns the Losses in which exactly the losses of list are open. It does not copy the list.
func OpenLosses(list loss.List) Losses { return Losses{known: true, open: list} }

// Known reports whether l was created by OpenLosses, as opposed to being the zero value.
func (l Losses) Known() bool { return l.known }

// Hold reports whether a possible loss blocks the deleting of rows with evidence e, in a table with policy p. audits
// says whether the relay runs the audit.
func (l Losses) Hold(e Evidence, p *outbox.Policy, audits bool) bool {
	switch {
	case e == ReadBack, e == GivenUp:
		// These are leftover rows that were found in Kafka (ReadBack) or that an operator discards (GivenUp). The repair of
		// any kind of loss may need them.
		return l.Any()
	case audits && (e == Stored || e == Expired):
		// The marker (Stored) and retention (Expired) delete these rows because the audit has checked them, so the audit's
		// progress must be reliable.
		return l.mayInclude(LossesVoidingAudit)
	case e == Expired, e == Archived, e == Stored && p.Delay > 0:
		// Retention (Expired, Archived) and a delayed delete (Stored with a Delay) remove rows that were acknowledged long
		// ago. Kafka may have lost their records since.
		return l.mayInclude(kafkaLossReasons)
	}

	// The remaining rows are deleted right after Kafka's acknowledgement, because their policy asks for a small table.
	return false
}

// Any reports whether a loss of any kind is open, or the losses are unknown.
func (l Losses) Any() bool { return !l.known || len(l.open) > 0 }

// mayInclude reports whether a loss with one of the given reasons is open, or the losses are unknown.
func (l Losses) mayInclude(reasons []loss.Reason) bool {
	hasReason := func(one loss.Loss) bool { return slices.Contains(reasons, one.Reason) }
	return !l.known || slices.ContainsFunc(l.open, hasReason)
}
