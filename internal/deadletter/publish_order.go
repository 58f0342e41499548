package deadletter

import "outbox-relay/router"

// attempt is a waiting dead letter with all that can be done for it.
type attempt struct {
	*Entry
	RepairOptions

	records    []*router.Record // to try: its own and then its stand-in, as far as they exist and are not refused already
	prepareErr error            // one of them is left out
}

// partitionTopic is the complete dead letters of one partition and one original topic. One offset stores how far they are
// redriven, so none is redriven after one that stays. A few may pass it as repaired, which is stored for each.
type partitionTopic struct {
	partition int32
	topic     string
}

// publishOrder remembers what the dead letters that stay hold back.
type publishOrder struct {
	parksKeys     bool // Options.ParksKeys
	blockedKeys   map[orderKey]bool
	blockedTopics map[partitionTopic]bool
	// sentCorrected has the stand-ins that were sent. A row that failed twice needs nothing for its second dead letter.
	sentCorrected    map[*router.Record]bool
	outOfOrderBudget int // how many more may pass in their lanes
}

// process gives a dead letter its turn, and returns its next state. why is set if it has failed, and nil if it was not
// tried. err says nothing about the dead letter, like that of an outage.
func (o *publishOrder) process(a *attempt, send func(*router.Record) error) (state State, failure, err error) {
	if o.sentCorrected[a.Corrected] {
		return Repaired, nil, nil
	}

	topic := partitionTopic{a.Location.Partition, a.Topic}
	complete := a.Unpublishable == nil
	blockedByKey := o.blockedKeys[a.orderKey] && (o.parksKeys || a.IsParked())
	// A correction can move a row to a key that is parked.
	blockedByNewKey := o.parksKeys && a.Corrected != nil && o.blockedKeys[orderKey{a.Corrected.Topic, string(a.Corrected.OrderingKey())}]

	outOfOrder := o.blockedTopics[topic] && complete
	mayGoAhead := a.Corrected != nil && !o.blockedKeys[a.orderKey] && o.outOfOrderBudget > 0
	blockedByTopic := outOfOrder && !mayGoAhead

	state, failure, err = a.trySend(blockedByKey || blockedByNewKey || blockedByTopic, send)
	if state == Repaired && a.Corrected != nil {
		o.sentCorrected[a.Corrected] = true
	}
	if outOfOrder && !state.IsPending() {
		o.outOfOrderBudget--
	}
	if outOfOrder && state == Redriven {
		state = Repaired
	}
	if state.IsPending() {
		o.blockedKeys[a.orderKey] = a.orderKey != orderKey{}
		o.blockedTopics[topic] = o.blockedTopics[topic] || complete
	}
	return state, failure, err
}

func (a *attempt) trySend(blocked bool, send func(*router.Record) error) (_ State, failure, err error) {
	switch {
	case a.Delivered:
		return Repaired, nil, nil
	case a.Postponed, blocked && len(a.records) > 0:
		return Pending, nil, nil
	}

	failure = a.prepareErr
	for _, rec := range a.records {
		failure = send(rec)
		switch {
		case failure == nil && rec == a.Corrected:
			return Repaired, nil, nil
		case failure == nil:
			return Redriven, nil, nil
		case !isRefusal(failure):
			return Pending, nil, failure
		}
	}

	if a.GiveUp {
		return Discarded, failure, nil
	}
	return Pending, failure, nil
}
