package verify

import (
	"slices"

	"outbox-relay/internal/table/rulehistory"
)

// After a migration to the relay, the tables still contain rows that the existing publisher has published. Its records
// can have other headers, or no id at all, so a plain comparison would call those rows different or missing. A repair
// would then publish them all a second time.
//
// This file has the tests by which the joiner recognizes such rows. A record without a position header is taken to be
// the existing publisher's.

// trackOtherPublisher is called for each record that is read. If the record has no position header, the kind of id that
// it carries is added to t.otherPublisherIDs.
func (t *topic) trackOtherPublisher(record *entry) {
	if record.origin == 0 && !slices.Contains(t.otherPublisherIDs, record.ids) {
		t.otherPublisherIDs = append(t.otherPublisherIDs, record.ids)
	}
}

// hasUnmatchableRecords reports whether the topic has records from another publisher that cannot be matched with row e
// by id, because they have no id or another kind of id than the row's expected record.
func (t *topic) hasUnmatchableRecords(e *entry) bool {
	return slices.ContainsFunc(t.otherPublisherIDs, func(ids idFacts) bool { return ids == 0 || ids != e.ids })
}

// mayPrecedeStart reports whether the rule history puts a row before the relay began to publish its table, or too close
// to that time to tell.
func (e *entry) mayPrecedeStart() bool {
	return e.historyCoverage == rulehistory.BeforeStart || e.historyCoverage == rulehistory.BeforeSnapshot ||
		e.historyCoverage == rulehistory.AroundStart
}

// isFromExistingPublisher takes a record that has the id of row e but differs from the expected record. It reports
// whether the difference is explained by the existing publisher having published the row. If so, the row counts as
// delivered instead of different. The audit accepts no such explanation, and the comparison with Debezium exists to
// show the differences.
func (j *joiner) isFromExistingPublisher(e, record *entry) bool {
	sameKey, sameValue := record.key == e.key, record.value == e.value
	byOtherPublisher := record.origin == 0

	switch {
	case j.audit != nil, j.request.Debezium:
		return false
	case byOtherPublisher && sameKey && sameValue && (e.mayPrecedeStart() || !e.routing.has(hasNoPosition)):
		// Only the headers differ. If the rule omits the position header (hasNoPosition), the record could also be the
		// relay's. The record is then accepted only if the row may be older than the relay's start.
		return true
	case j.isForSnapshotLoss() && sameKey && sameValue:
		// After a lost checkpoint, the existing publisher is the relay itself, whose rules may have had other headers.
		return true
	}

	// A trace only shows where the record is, so an equal key or an equal value is enough. The row must be from before the
	// relay's start. If it is too close to the start to tell, the record must also have no position header.
	precedesRelay := e.mayPrecedeStart() && (byOtherPublisher || e.historyCoverage != rulehistory.AroundStart)
	// The same goes for a row that a snapshot could not see, which must not be published a second time.
	return (j.isTrace() || j.isForSnapshotLoss() && byOtherPublisher) && precedesRelay && (sameKey || sameValue)
}

// mayHaveRecordWithoutID reports whether the existing publisher may have published row e to topic t in a record that
// cannot be found by the row's id. The row must be older than the relay, or the relay's progress must be unknown. As in
// isFromExistingPublisher, neither the audit nor the comparison with Debezium makes this allowance.
//
// The result does not change the row's status. It selects the finding's detail, and adds a warning against a repair.
func (j *joiner) mayHaveRecordWithoutID(e *entry, t *topic) bool {
	return t.hasUnmatchableRecords(e) && e.ids.has(hasID) && j.audit == nil && !j.request.Debezium &&
		(e.mayPrecedeStart() || j.caveats.whyProgressUnknown != "")
}

// mayBelongToExistingPublisher reports whether a row may have been in its table before the relay first started. Kafka
// cannot show that the existing publisher did not publish such a row: its record may look different, be in another
// topic, or have expired. Unlike mayPrecedeStart, the flag mayPredateRelay also covers a row that was pending when the
// relay began to poll, and that the relay therefore had to publish.
//
// A request that publishes pending rows (OnlyUnmarked) gives such a row the status BeforeStart, to avoid a duplicate.
func (e *entry) mayBelongToExistingPublisher() bool {
	return e.history.has(mayPredateRelay) || e.mayPrecedeStart()
}

// trustsSentColumn reports whether a row counts as already published because of a column such as state = 'SENT'. The
// meaning of that column is guessed from names, and the application may use it for something else. So the column is not
// trusted for a row that the relay had to publish and that is certainly missing from Kafka. That is a row which is
// newer than the relay's start and has the status Missing, in a topic where no record of another publisher could be the
// row's.
func (j *joiner) trustsSentColumn(e *entry, status Status) bool {
	return e.state.has(looksAlreadySent) &&
		(e.mayBelongToExistingPublisher() || status != Missing || j.topics.list[e.topic].hasUnmatchableRecords(e))
}
