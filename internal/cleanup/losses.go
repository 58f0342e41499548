package cleanup

import (
	"slices"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/table/outbox"
)

var (
	// kafkaLossReasons are the losses after which a table may have the only copy of an acknowledged row.
	kafkaLossReasons = []loss.Reason{loss.KafkaTruncated, loss.KafkaCluster, loss.KafkaMarker}

	// LossesVoidingAudit are the audit's own losses, and those that void its progress. Another history can repeat the GTIDs and
	// ids that it has passed, and Kafka may have lost what it has read back.
	LossesVoidingAudit = append([]loss.Reason{loss.Audit, loss.Unaudited, loss.BinlogReset, loss.OtherServer}, kafkaLossReasons...)
)

// Losses are the open possible losses. The zero value means that they are unknown, so any may be open.
type Losses struct {
	known bool
	open  loss.List
}

// OpenLosses returns known losses. It keeps the list.
func OpenLosses(list loss.List) Losses { return Losses{known: true, open: list} }

// Known reports whether l comes from Open.
func (l Losses) Known() bool { return l.known }

// Hold reports whether rows have to wait until a possible loss is closed. audits says whether the relay has an audit.
func (l Losses) Hold(e Evidence, p *outbox.Policy, audits bool) bool {
	switch {
	case e == ReadBack, e == GivenUp:
		return l.Any()
	case audits && (e == Stored || e == Expired):
		return l.mayInclude(LossesVoidingAudit)
	case e == Expired, e == Archived, e == Stored && p.Delay > 0:
		return l.mayInclude(kafkaLossReasons)
	}
	return false // the policy asks for a small table, and accepts Kafka's acknowledgement
}

// Any reports whether a loss of any kind may be open. Its repair may rest on the rows that stay in their tables.
func (l Losses) Any() bool { return !l.known || len(l.open) > 0 }

func (l Losses) mayInclude(reasons []loss.Reason) bool {
	hasReason := func(one loss.Loss) bool { return slices.Contains(reasons, one.Reason) }
	return !l.known || slices.ContainsFunc(l.open, hasReason)
}
