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
// redriven, so none is redriven after one that stays. A few may pass it as repaired, which is stored for each.
type lane struct {
	partition int32
	topic     string
}

// order remembers what the dead letters that stay hold back.
type order struct {
	parks bool // Options.ParksKeys
	keys  map[orderKey]bool
	lanes map[lane]bool
	// stoodIn has the stand-ins that were sent. A row that failed twice needs nothing for its second dead letter.
	stoodIn map[*router.Record]bool
	spare   int // how many more may pass in their lanes
}

// take gives a dead letter its turn, and returns its next state. why is set if it has failed, and nil if it was not
// tried. err says nothing about the dead letter, like that of an outage.
func (o *order) take(t *turn, send func(*router.Record) error) (state State, why, err error) {
	if o.stoodIn[t.StandIn] {
		return Repaired, nil, nil
	}

	own := lane{t.Location.Partition, t.Topic}
	complete := t.Unpublishable == nil
	heldByKey := o.keys[t.order] && (o.parks || t.Parked())
	// A correction can move a row to a key that is parked.
	heldByNewKey := o.parks && t.StandIn != nil && o.keys[orderKey{t.StandIn.Topic, string(t.StandIn.OrderingKey())}]

	outOfLane := o.lanes[own] && complete
	mayPass := t.StandIn != nil && !o.keys[t.order] && o.spare > 0
	heldByLane := outOfLane && !mayPass

	state, why, err = t.decide(heldByKey || heldByNewKey || heldByLane, send)
	if state == Repaired && t.StandIn != nil {
		o.stoodIn[t.StandIn] = true
	}
	if outOfLane && !state.Waits() {
		o.spare--
	}
	if outOfLane && state == Redriven {
		state = Repaired
	}
	if state.Waits() {
		o.keys[t.order] = t.order != orderKey{}
		o.lanes[own] = o.lanes[own] || complete
	}
	return state, why, err
}

func (t *turn) decide(held bool, send func(*router.Record) error) (_ State, why, err error) {
	switch {
	case t.Delivered:
		return Repaired, nil, nil
	case t.Postponed, held && len(t.records) > 0:
		return Waiting, nil, nil
	}

	why = t.why
	for _, rec := range t.records {
		why = send(rec)
		switch {
		case why == nil && rec == t.StandIn:
			return Repaired, nil, nil
		case why == nil:
			return Redriven, nil, nil
		case !isRefusal(why):
			return Waiting, nil, why
		}
	}

	if t.GiveUp {
		return GivenUp, why, nil
	}
	return Waiting, why, nil
}
