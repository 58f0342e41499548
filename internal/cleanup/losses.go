package cleanup

import (
	"slices"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/table/outbox"
)

var (
	// inKafka are the losses after which a table may have the only copy of an acknowledged row.
	inKafka = []loss.Reason{loss.KafkaTruncated, loss.KafkaCluster, loss.KafkaMarker}

	// VoidingAudit are the audit's own losses, and those that void its progress. Another history can repeat the GTIDs and
	// ids that it has passed, and Kafka may have lost what it has read back.
	VoidingAudit = append([]loss.Reason{loss.Audit, loss.Unaudited, loss.BinlogReset, loss.OtherServer}, inKafka...)
)

// Losses are the open possible losses. The zero value means that they are unknown, so any may be open.
type Losses struct {
	known bool
	open  loss.List
}

// Open returns known losses. It keeps the list.
func Open(list loss.List) Losses { return Losses{known: true, open: list} }

// Known reports whether l comes from Open.
func (l Losses) Known() bool { return l.known }

// Hold reports whether rows have to wait until a possible loss is closed. audits says whether the relay has an audit.
func (l Losses) Hold(e Evidence, p *outbox.Policy, audits bool) bool {
	switch {
	case e == ReadBack, e == GivenUp:
		return l.Any()
	case audits && (e == Stored || e == Expired):
		return l.has(VoidingAudit)
	case e == Expired, e == Archived, e == Stored && p.Delay > 0:
		return l.has(inKafka)
	}
	return false // the policy asks for a small table, and accepts Kafka's acknowledgement
}

// Any reports whether a loss of any kind may be open. Its repair may rest on the rows that stay in their tables.
func (l Losses) Any() bool { return !l.known || len(l.open) > 0 }

func (l Losses) has(reasons []loss.Reason) bool {
	holds := func(one loss.Loss) bool { return slices.Contains(reasons, one.Reason) }
	return !l.known || slices.ContainsFunc(l.open, holds)
}
