package deadletter

import "outbox-relay/router"

// This file decides, for one pending dead letter at a time, whether it may be published yet. A dead letter that stays
// pending blocks later dead letters, for two separate reasons:
//   - By key (orderKey), so that consumers get a key's events in order. For example, if Kafka refuses offset 3 with key
//     A, then offset 4 with key A is not sent. This applies only under park_keys, the poison policy that keeps a key's
//     rows in order. Without that policy, the relay has not kept the key's later rows back either.
//   - By topic, because of the way in which progress is stored. See partitionTopic.

// attempt is a pending dead letter (the Entry), together with the records that may be published for it.
type attempt struct {
	*Entry
	RepairOptions

	// records are tried in order: first the dead letter's own record, then the corrected row's record. A record is omitted
	// if it does not exist, or if it was refused while it was being prepared.
	records    []*router.Record
	prepareErr error // why a record was omitted, or nil
}

// partitionTopic identifies the complete dead letters that are in the same partition of the dead-letter topic and have
// the same original topic. A single stored offset records how far such a group is redriven. So if one of them stays
// pending, no later one can be stored as Redriven. Later ones may still be published, and are then stored as
// Repaired, because that state is stored for each dead letter separately.
type partitionTopic struct {
	partition int32
	topic     string
}

// publishOrder tracks which keys and topics are blocked by dead letters that have stayed pending during a run.
type publishOrder struct {
	parksKeys     bool // a rule with park_keys uses the dead-letter topic
	blockedKeys   map[orderKey]bool
	blockedTopics map[partitionTopic]bool
	// sentCorrected has the records of corrected rows that were published. A row that failed twice has two dead letters
	// which share one such record, and nothing needs to be sent for the second.
	sentCorrected map[*router.Record]bool
}

// process publishes a dead letter with send unless the dead letter is blocked, and returns its next state. send returns
// nil once Kafka has acknowledged the record, and a RefusedError (isRefusal) if no retry can publish the record.
// process must change nothing but o, because RedriveRun also calls it on a copy of o to predict what a batch will send.
// It remembers what a pending dead letter blocks, so it must be called once for each dead letter, in offset order.
//
// failure says why the dead letter could not be published. It is nil after a success, and also if nothing was tried.
// err is an error that is not specific to the dead letter, such as an outage, and the caller must then stop.
//
// For example, offset 3 with key A stays pending, and offset 4 has key B. Both are complete and have the same
// partitionTopic. A plain redrive leaves offset 4 pending. If fix supplies Corrected for offset 4, that dead letter is
// published and stored as Repaired, even if its own record was the one that Kafka accepted.
func (o *publishOrder) process(a *attempt, send func(*router.Record) error) (state State, failure, err error) {
	// An earlier dead letter of the same row has published the corrected row. The map never contains nil.
	if o.sentCorrected[a.Corrected] {
		return Repaired, nil, nil
	}

	topic := partitionTopic{a.Location.Partition, a.Topic}
	complete := a.Unpublishable == nil

	// An earlier pending dead letter with the same key blocks this one if keys are parked, or were parked when this dead
	// letter was written.
	blockedByKey := o.blockedKeys[a.orderKey] && (o.parksKeys || a.IsParked())
	// The operator's correction can give the row another topic or key, which may be blocked too.
	blockedByNewKey := o.parksKeys && a.Corrected != nil &&
		o.blockedKeys[orderKey{a.Corrected.Topic, string(a.Corrected.OrderingKey())}]

	// outOfOrder means that resolving this dead letter would overtake a pending one of its partitionTopic. It may then be
	// sent only if fix has supplied Corrected, and its key is not blocked (with or without park_keys).
	outOfOrder := o.blockedTopics[topic] && complete
	mayGoAhead := a.Corrected != nil && !o.blockedKeys[a.orderKey]
	blockedByTopic := outOfOrder && !mayGoAhead

	state, failure, err = a.trySend(blockedByKey || blockedByNewKey || blockedByTopic, send)

	if state == Repaired && a.Corrected != nil {
		o.sentCorrected[a.Corrected] = true
	}

	// Storing Redriven would also cover the earlier dead letter that is still pending. See partitionTopic.
	if outOfOrder && state == Redriven {
		state = Repaired
	}

	// A dead letter that stays pending blocks its key, if the key is known. If the dead letter is complete, it also blocks
	// its partitionTopic.
	if state.IsPending() {
		o.blockedKeys[a.orderKey] = a.orderKey != orderKey{}
		o.blockedTopics[topic] = o.blockedTopics[topic] || complete
	}
	return state, failure, err
}

// trySend sends the attempt's records in order until Kafka accepts one. The results are those of process.
//
// Nothing is sent if fix has found the row in Kafka (Delivered), if fix wants the dead letter to stay pending in this
// run (Postponed), or if the dead letter is blocked. With GiveUp, a dead letter is discarded if none of its records can
// be published. A blocked dead letter may still be publishable, so it is discarded only if it has no record to try.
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
			// The error is not about this record, so the run must stop. After a refusal, the next record is tried.
			return Pending, nil, failure
		}
	}

	if a.GiveUp {
		return Discarded, failure, nil
	}
	return Pending, failure, nil
}
