package e2e

import (
	"fmt"
	"slices"
	"time"
)

// HandoverResult is the account of a campaign with two relays.
type HandoverResult struct {
	Outcome
	Handovers []Disturbance
}

// Disturbance is one fault of one relay.
type Disturbance struct {
	Fault     string
	OnStandby bool
	Lasted    time.Duration
	// Takeover tells whether the other relay published meanwhile, Took how long after the fault its first row was
	// acknowledged.
	Takeover bool
	Took     time.Duration
	// Leased is how long after the fault the other relay was first seen with the lease, or 0.
	Leased time.Duration
	// Healed is how long after the end of the fault both were whole, and all was published and saved.
	Healed time.Duration
	// Sessions that began: 1 for a change of roles, and 1 for each transaction that was Lost: under exactly-once one
	// that comes back from a freeze asks whether its transaction has timed out, and by that the broker aborts the one
	// that its successor has open.
	Sessions, Lost int
}

func (x Disturbance) String() string {
	of, took := "active", ""
	if x.OnStandby {
		of = "standby"
	}
	if x.Takeover {
		took = fmt.Sprintf(", the other had the lease after %.2f s and published after %.2f s",
			x.Leased.Seconds(), x.Took.Seconds())
	}
	return fmt.Sprintf("%s of the %s for %.1f s%s, %d new sessions (%d since a transaction was lost), whole %.1f s later",
		x.Fault, of, x.Lasted.Seconds(), took, x.Sessions, x.Lost, x.Healed.Seconds())
}

// leaseExpiry is the earliest that the lease of a silent relay expires: its 10 s less the 2 s between pings. A kill
// closes the connection, so the standby must get the lease sooner.
const leaseExpiry = 8 * time.Second

// killTakeover bounds the median time from a kill to the standby's first row. It is a speed target, so it applies only
// to runs with at least enoughKills.
const (
	killTakeover = 5 * time.Second
	enoughKills  = 5
)

// longOverlap is how long both may believe in the activity lock: one learns that its connection is gone a moment
// after the server does.
const longOverlap = time.Second

// checkRoles asserts that the relays did not fight, and took over in time.
func (r *HandoverResult) checkRoles(overlaps []overlap) {
	for _, o := range overlaps {
		if o.to.Sub(o.from) >= longOverlap {
			r.failf("two relays believed in the activity lock: %v", o)
		}
	}
	for i, x := range r.Handovers {
		allowed := 1
		if x.OnStandby {
			allowed = 0
		}
		if x.Sessions-x.Lost > allowed || x.Lost > 1 {
			r.failf("round %d: %v", i+1, x)
		}
		if x.Fault == "kill" && !x.OnStandby && x.Leased >= leaseExpiry {
			r.failf("round %d: the standby got the lease only %v after the kill", i+1, x.Leased)
		}
	}
	if kills := r.took("kill"); len(kills) >= enoughKills && kills[len(kills)/2] >= killTakeover {
		r.failf("half of the %d hand-overs after a kill took %v or longer", len(kills), kills[len(kills)/2])
	}
}

// took gives the sorted times of take-overs after a fault.
func (r *HandoverResult) took(fault string) (all []time.Duration) {
	for _, x := range r.Handovers {
		if x.Fault == fault && x.Takeover {
			all = append(all, x.Took)
		}
	}
	slices.Sort(all)
	return all
}

func (r *HandoverResult) addFigures() {
	r.figure("rounds", "%d", len(r.Handovers))
	for _, f := range handoverFaults {
		active, standby := 0, 0
		for _, x := range r.Handovers {
			switch {
			case x.Fault != f.name:
			case x.OnStandby:
				standby++
			default:
				active++
			}
		}
		if active+standby == 0 {
			continue
		}
		text := fmt.Sprintf("%d of the active, %d of the standby", active, standby)
		if t := r.took(f.name); len(t) > 0 {
			text += fmt.Sprintf("; %d taken over, first row after %.2f .. %.2f .. %.2f s",
				len(t), t[0].Seconds(), t[len(t)/2].Seconds(), t[len(t)-1].Seconds())
		}
		r.figure("  "+f.name, "%s", text)
	}
	r.figure("  first row", "least .. median .. most, from the fault until a row of the other relay was acknowledged")
}

// Takeovers is how often the other relay took over.
func (r *HandoverResult) Takeovers() (n int) {
	for _, x := range r.Handovers {
		if x.Takeover {
			n++
		}
	}
	return n
}
