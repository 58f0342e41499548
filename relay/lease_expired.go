package relay

import (
	"slices"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
)

// An instance that is cut off from MySQL cannot see that the standby has taken over, so its session continues and its
// role stays active. This file makes its status say so. Otherwise an operator would see two active instances, and would
// believe the one which reports that nothing is being published.

// lapsingLease is implemented by a Lease that knows when it was last renewed, and when it then ended.
type lapsingLease interface {
	Lapse() (renewed, ended time.Time)
}

// outageBegan returns when an instance without the lease lost MySQL, given when that was noticed, which may be zero.
// The binlog reader notices a silent server only after several heartbeats, so the last renewal is often earlier.
func (r *Relay) outageBegan(noticed time.Time) time.Time {
	if lease, ok := r.opts.Lease.(lapsingLease); ok {
		if renewed, _ := lease.Lapse(); noticed.IsZero() || renewed.Before(noticed) {
			return renewed.UTC()
		}
	}
	return noticed
}

// describeExpiredLease completes the status of an instance that has a session, but not the lease. It must run after the
// problems have been merged, because several of them may have reported the outage.
func (r *Relay) describeExpiredLease(st *status.Status) {
	lease, ok := r.opts.Lease.(lapsingLease)
	if !ok {
		return
	}
	_, ended := lease.Lapse()
	// With a checkpoint file, the standby waits for this process to exit.
	replaceable := r.opts.Standby.SharedStore && !r.opts.NoStandby
	if replaceable {
		st.LeaseExpiredAt = ended.UTC()
	}

	for i := range st.Problems {
		p := &st.Problems[i]
		if p.Code != problem.MySQLUnavailable {
			continue
		}
		p.Since = r.outageBegan(p.Since)
		if replaceable {
			p.Effects = slices.Insert(slices.Clone(p.Effects), 0, "the leader lease of this instance expired at "+
				quote.UTC(ended)+", so if there is a standby, it may have taken over and be publishing every row")
			p.Steps = append(slices.Clip(p.Steps), problem.Step{
				Kind: problem.Find, Text: "to see whether rows are being published, check the status of the standby",
			})
		}
	}
}
