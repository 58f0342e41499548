package preflight

import (
	"errors"
	"slices"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/kerberos"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
)

// Effect is what a failed item means for a relay that takes over now.
type Effect uint8

const (
	Blocks    Effect = iota // it could not publish with this configuration
	Outage                  // it could not publish until a server is back
	Tolerated               // it would publish
)

// Obstacle returns why a relay could not publish, or nil. An item that Blocks comes before an Outage.
func (r *Report) Obstacle() *Item {
	for _, effect := range []Effect{Blocks, Outage} {
		at := slices.IndexFunc(r.Items, func(i Item) bool { return i.State == Failed && i.Effect == effect })
		if at >= 0 {
			return &r.Items[at]
		}
	}
	return nil
}

// with sets the effect of an item.
func (i *Item) with(effect Effect) *Item {
	i.Effect = effect
	return i
}

func usable(items []Item) bool { return (&Report{Items: items}).Obstacle() == nil }

// tolerate marks the failures of something that a relay can do without, and returns items.
func tolerate(items []Item) []Item {
	for i := range items {
		items[i].Effect = Tolerated
	}
	return items
}

// storeEffect classifies an error of the checkpoint store.
func storeEffect(err error) Effect {
	if e, ok := errors.AsType[*checkpoint.Error](err); ok && e.Passing {
		return Outage
	}
	return Blocks
}

// brokerEffect classifies a failed connection. A wrong address looks like a broker that is down.
func brokerEffect(err error) Effect {
	switch conn.Cause(err) {
	case "refused", "timeout", "dns", "closed", "other", conn.CauseUnreachable, conn.CauseBusy, kerberos.CauseKDC:
		return Outage
	}
	return Blocks
}

// sourceEffect classifies an error of the source. A halt is tolerated if the configuration's policy passes it.
func (p *plan) sourceEffect(err error) Effect {
	if mysqlconn.LoginRefused(err) {
		return Blocks
	}
	halt, ok := errors.AsType[*binlog.SourceError](err)
	switch {
	case !ok:
		return Outage
	case p.stored == nil:
	case p.PassGap && halt.Reason == binlog.ReasonPurged && halt.Missing != nil,
		p.ContinueDiverged && halt.Reason == binlog.ReasonDiverged && halt.Lost != nil:
		return Tolerated
	}
	return Blocks
}

// findingEffect follows what a running relay does on a server with that finding.
func findingEffect(f servercheck.Finding) Effect {
	switch f.Severity {
	case servercheck.Unusable:
		return Blocks
	case servercheck.Idle, servercheck.Stale:
		return Outage
	default:
		return Tolerated
	}
}
