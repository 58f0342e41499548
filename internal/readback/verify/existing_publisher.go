package verify

import (
	"slices"

	"outbox-relay/internal/table/rulehistory"
)

// After a takeover, the tables still have rows that the old sender has published in a form of its own. Publishing them
// again would repeat their whole history. Its records are those without a position header.

// trackOtherPublisher keeps t.otherPublisherIDs.
func (t *topic) trackOtherPublisher(record *entry) {
	if record.origin == 0 && !slices.Contains(t.otherPublisherIDs, record.ids) {
		t.otherPublisherIDs = append(t.otherPublisherIDs, record.ids)
	}
}

// hasUnmatchableRecords reports whether the topic has records of another sender that a row's id cannot find.
func (t *topic) hasUnmatchableRecords(e *entry) bool {
	return slices.ContainsFunc(t.otherPublisherIDs, func(ids idFacts) bool { return ids == 0 || ids != e.ids })
}

// mayPrecedeStart reports whether a row may be older than the relay's first start.
func (e *entry) mayPrecedeStart() bool {
	return e.historyCoverage == rulehistory.BeforeStart || e.historyCoverage == rulehistory.BeforeSnapshot || e.historyCoverage == rulehistory.AroundStart
}

// isFromExistingPublisher reports whether a record with a row's id differs because another sender has published the row.
func (j *joiner) isFromExistingPublisher(e, record *entry) bool {
	sameKey, sameValue := record.key == e.key, record.value == e.value
	byOtherPublisher := record.origin == 0
	switch {
	case j.window != nil, j.request.Debezium:
		return false
	case byOtherPublisher && sameKey && sameValue && (e.mayPrecedeStart() || !e.routing.has(hasNoPosition)):
		return true
	}
	// A trace only follows the record, so it asks for less.
	precedesRelay := e.mayPrecedeStart() && (byOtherPublisher || e.historyCoverage != rulehistory.AroundStart)
	return j.request.ID != "" && precedesRelay && (sameKey || sameValue)
}

// mayHaveRecordWithoutID reports whether a row may be from before the relay, and have a record that its id does not find.
func (j *joiner) mayHaveRecordWithoutID(e *entry, t *topic) bool {
	return t.hasUnmatchableRecords(e) && e.ids.has(hasID) && j.window == nil && !j.request.Debezium &&
		(e.mayPrecedeStart() || j.caveats.whyProgressUnknown != "")
}

// mayBelongToExistingPublisher reports whether a row may have been another sender's to publish. Kafka cannot show that it was not
// sent: its record may have had another form or topic, or be gone.
func (e *entry) mayBelongToExistingPublisher() bool {
	return e.history.has(mayPredateRelay) || e.mayPrecedeStart()
}

// trustsSentColumn reports whether to believe a table that calls a row sent. The column is only a guess, and may be the
// application's. So it does not excuse a row that the relay had to publish, and that Kafka surely lacks.
func (j *joiner) trustsSentColumn(e *entry, status Status) bool {
	return e.state.has(looksAlreadySent) && (e.mayBelongToExistingPublisher() || status != Missing || j.topics.list[e.topic].hasUnmatchableRecords(e))
}
