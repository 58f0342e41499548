package deadletter

import "outbox-relay/router"

// turn is a waiting dead letter with all that can be done for it.
type turn struct {
	*Entry
	Remedy

	records []*router.Record // to try: its own and then its stand-in, as far as they exist and are not refused already
	why     error            // one of them is left out
}

// lane is the complete dead letters of one partition and one original topic. One offset stores how far they are
// redriven, so none may be sent after one that stays.
type lane struct {
	partition int32
	topic     string
}

// order remembers what the dead letters that stay hold back.
type order struct {
	parks bool // Options.ParksKeys
	keys  map[orderKey]bool
	lanes map[lane]bool
}

// stopError is an error of sending that says nothing about the dead letter, such as an outage.
type stopError struct{ err error }

func (e *stopError) Error() string { return e.err.Error() }

// take returns the next state of a dead letter, and why it was not published.
func (o *order) take(t *turn, send func(*router.Record) error) (_ State, why error) {
	own := lane{t.Location.Partition, t.Topic}
	complete := t.Unpublishable == nil
	heldByKey := o.keys[t.order] && (o.parks || t.Parked())
	heldByLane := o.lanes[own] && complete

	state, why := t.decide(heldByKey || heldByLane, send)
	if state.Waits() {
		o.keys[t.order] = t.order != orderKey{}
		o.lanes[own] = o.lanes[own] || complete
	}
	return state, why
}

func (t *turn) decide(held bool, send func(*router.Record) error) (_ State, why error) {
	switch {
	case t.Delivered:
		return Repaired, nil
	case t.Postponed, held && len(t.records) > 0:
		return Waiting, ErrHeld
	}

	why = t.why
	for _, rec := range t.records {
		why = send(rec)
		switch {
		case why == nil && rec == t.StandIn:
			return Repaired, nil
		case why == nil:
			return Redriven, nil
		case !isRefusal(why):
			return Waiting, &stopError{why}
		}
	}

	if t.GiveUp {
		return GivenUp, why
	}
	return Waiting, why
}
