package verify

import (
	"slices"

	"outbox-relay/internal/table/rulehistory"
)

// After a takeover, the tables still have rows that the old sender has published in a form of its own. Publishing them
// again would repeat their whole history. Its records are those without a position header.

// noteSender keeps t.otherIDs.
func (t *topic) noteSender(record *entry) {
	if record.origin == 0 && !slices.Contains(t.otherIDs, record.ids) {
		t.otherIDs = append(t.otherIDs, record.ids)
	}
}

// hidesRecord reports whether the topic has records of another sender that a row's id cannot find.
func (t *topic) hidesRecord(e *entry) bool {
	return slices.ContainsFunc(t.otherIDs, func(ids idFacts) bool { return ids == 0 || ids != e.ids })
}

// mayPrecedeStart reports whether a row may be older than the relay's first start.
func (e *entry) mayPrecedeStart() bool {
	return e.era == rulehistory.BeforeStart || e.era == rulehistory.BeforeSnapshot || e.era == rulehistory.AroundStart
}

// isOfFormerRelay reports whether a record with a row's id differs because another sender has published the row.
func (j *joiner) isOfFormerRelay(e, record *entry) bool {
	sameKey, sameValue := record.key == e.key, record.value == e.value
	foreign := record.origin == 0
	switch {
	case j.window != nil, j.request.Debezium:
		return false
	case foreign && sameKey && sameValue && (e.mayPrecedeStart() || !e.shape.has(unpositioned)):
		return true
	}
	// A trace only follows the record, so it asks for less.
	precedesRelay := e.mayPrecedeStart() && (foreign || e.era != rulehistory.AroundStart)
	return j.request.ID != "" && precedesRelay && (sameKey || sameValue)
}

// mayBeAnonymous reports whether a row may be from before the relay, and have a record that its id does not find.
func (j *joiner) mayBeAnonymous(e *entry, t *topic) bool {
	return t.hidesRecord(e) && e.ids.has(hasID) && j.window == nil && !j.request.Debezium &&
		(e.mayPrecedeStart() || j.caveats.noProgress != "")
}

// mayBeInherited reports whether a row may have been another sender's to publish. Kafka cannot show that it was not
// sent: its record may have had another form or topic, or be gone.
func (e *entry) mayBeInherited() bool { return e.history.has(inherited) || e.mayPrecedeStart() }

// isSent reports whether to believe a table that calls a row sent. The column is only a guess, and may be the
// application's. So it does not excuse a row that the relay had to publish, and that Kafka surely lacks.
func (j *joiner) isSent(e *entry, status Status) bool {
	return e.state.has(calledSent) && (e.mayBeInherited() || status != Missing || j.topics.list[e.topic].hidesRecord(e))
}
