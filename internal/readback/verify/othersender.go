package verify

import (
	"slices"

	"outbox-relay/internal/table/rulehistory"
)

// After a takeover, the tables still have rows that the old sender has published in a form of its own. Publishing them
// again would repeat their whole history. Its records are those without a position header.

// idHeaders are the flags that say which headers identify a record.
const idHeaders = hasID | rowID | uniqueID

// noteSender keeps t.otherIDs.
func (t *topic) noteSender(record *entry) {
	if ids := record.flags & idHeaders; record.origin == 0 && !slices.Contains(t.otherIDs, ids) {
		t.otherIDs = append(t.otherIDs, ids)
	}
}

// hidesRecord reports whether the topic has records of another sender that a row's id cannot find.
func (t *topic) hidesRecord(e *entry) bool {
	return slices.ContainsFunc(t.otherIDs, func(ids flags) bool { return ids == 0 || ids != e.flags&idHeaders })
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
	case foreign && sameKey && sameValue && (e.mayPrecedeStart() || !e.has(unpositioned)):
		return true
	}
	// A trace only follows the record, so it asks for less.
	return j.request.ID != "" && e.mayPrecedeStart() && (foreign || e.era != rulehistory.AroundStart) &&
		(sameKey || sameValue)
}

// mayBeAnonymous reports whether a row may be from before the relay, and have a record that its id does not find.
func (j *joiner) mayBeAnonymous(e *entry, t *topic) bool {
	return t.hidesRecord(e) && e.has(hasID) && j.window == nil && !j.request.Debezium &&
		(e.mayPrecedeStart() || j.noProgress != "")
}

// mayBeSentByOther reports whether a row that only stays in its table may have a record that cannot be compared. Under
// action: mark, a pending row is known to be unsent.
func (j *joiner) mayBeSentByOther(e *entry, status Status) bool {
	t := j.topics.list[e.topic]
	return j.request.OnlyUnmarked && !j.marksRows(e) && e.mayPrecedeStart() &&
		(t.hidesRecord(e) || status == Different && len(t.otherIDs) > 0)
}
