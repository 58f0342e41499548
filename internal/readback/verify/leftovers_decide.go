package verify

import "outbox-relay/internal/table/rulehistory"

// A leftover row is still in its table long after the relay should have deleted it. This file decides whether such a
// row may be deleted, once the row has been compared with Kafka. The joiner gathers the facts about the row, and
// leftoverFacts.decide returns the action.
//
// A DELETE cannot be undone, so the status Delivered is not enough. For example, row 7 is published, its table is
// truncated, and a new row 7 never reaches Kafka. The old record has the new row's id. If the rule puts no id into its
// records, an old record may instead have the new row's content. A row is therefore verified only by a record that has
// both its id and its content.

// recordMatch describes how closely a record matches a delivered row. The zero value means that nothing matches.
type recordMatch struct {
	sameID      bool // the record has the row's id
	sameContent bool // the record has the row's value, and its other parts match as far as they can still be rebuilt
	isTooRecent bool // the record's timestamp shows that the row is not old enough to be deleted
	// isFromSnapshot is set if a snapshot published the record. The rule history cannot show that, because snapshot.where
	// may have left the row out.
	isFromSnapshot bool
}

// leftoverFacts holds everything that decides whether a leftover row may be deleted. With the zero value, the row is
// kept.
type leftoverFacts struct {
	status Status
	record recordMatch
	// historyCoverage says whether the relay was already publishing the table when the row was written.
	historyCoverage  rulehistory.Coverage
	hasTime          bool // the row has a time of its own, so its age is known even without a record
	isPending        bool // the row is not marked as failed
	wasDiscarded     bool // the relay left the row unpublished on purpose, for example because of a skip
	wasInherited     bool // the row's rule has moved here from another source, and a relay has published its record
	looksAlreadySent bool // a column suggests that another publisher has sent the row
}

// leftoverAction is what happens to a leftover row.
type leftoverAction uint8

const (
	actionKeep          leftoverAction = iota // keep the row: it is too recent, in flight or marked as failed
	actionKeepDiscarded                       // keep the row: it was left unpublished on purpose
	actionKeepSent                            // keep the row: it looks already sent, so an operator must delete it
	actionReport                              // keep the row, and report it as a problem
	actionDelete                              // delete the row: it has reached Kafka
)

// decide returns the action for the row. If keepsRowsBeforeStart is set, a row from before the relay's first start is
// kept even if it is in Kafka, unless the relay's snapshot or its rule's previous source published it.
//
// Only the second case deletes, and the first case overrides it. The remaining cases all keep the row, and differ only
// in what the operator is told.
func (f leftoverFacts) decide(keepsRowsBeforeStart bool) leftoverAction {
	isOwn := f.record.isFromSnapshot || f.wasInherited
	predatesRelay := keepsRowsBeforeStart && f.historyCoverage == rulehistory.BeforeStart && !isOwn

	switch {
	case f.record.isTooRecent, f.status == InFlight:
		return actionKeep
	case f.isVerified() && !predatesRelay, f.wasCompacted():
		return actionDelete
	case !f.isPending:
		return actionKeep
	case f.looksAlreadySent:
		return actionKeepSent
	case f.wasDiscarded:
		return actionKeepDiscarded
	}
	return actionReport
}

// isVerified reports whether Kafka has a record with both the row's id and the row's content.
func (f leftoverFacts) isVerified() bool {
	return f.status == Delivered && f.record.sameID && f.record.sameContent
}

// wasCompacted reports whether the row was published and compaction has since removed its record. The status Compacted
// only means that the row's key has a newer record, which does not prove that the row itself was ever published. So the
// rule history must also show that the relay was publishing the table to this cluster when the row was written
// (Recorded), and the relay must not have discarded the row. The row also needs a time of its own, because no record is
// left to show that it is old enough.
func (f leftoverFacts) wasCompacted() bool {
	return f.status == Compacted && f.hasTime && f.historyCoverage == rulehistory.Recorded && !f.wasDiscarded
}

// reportReason explains to the operator why a row with actionReport is kept. t is the row's topic.
func (f leftoverFacts) reportReason(t *topic) string {
	switch {
	case f.status == Ignored: // rows that the current rules ignore are not read, so the rule was an earlier one
		return "an earlier rule ignored it"
	case t.isAbsent():
		return "topic " + t.name + " " + ErrNoTopic.Error()
	case f.status == Compacted:
		return "the row's key has a newer record, but the row itself may never have been published"
	case f.status != Delivered:
		return f.status.Words()
	case f.historyCoverage == rulehistory.BeforeStart:
		return BeforeStart.Words()
	case f.record.sameID:
		return "a record has the row's id, but their values cannot be compared"
	}
	return "an identical record exists, but may belong to another row"
}

// leftoverFactsOf gathers the facts about the row e, whose final status is status.
func (j *joiner) leftoverFactsOf(e *entry, status Status) leftoverFacts {
	return leftoverFacts{
		status: status, record: e.match, historyCoverage: e.historyCoverage, hasTime: e.writtenMillis > 0,
		isPending:    e.state.has(isUnmarked),
		wasDiscarded: j.isDiscardedLeftover(e, status), looksAlreadySent: j.trustsSentColumn(e, status),
		wasInherited: e.recordOrigin != 0 && j.builder.ruleHistory.history.HasInherited(j.tables.list[e.table].name),
	}
}

// newRecordMatch compares a delivered row with its record. whole is false if the two could be compared only in part. A
// row is old enough to be deleted if it was written before dueBeforeMillis.
func newRecordMatch(row, record *entry, whole bool, dueBeforeMillis int64) recordMatch {
	// The row's own time may be in another time zone, so a record from the binlog, which has the commit time, is a better
	// measure of the row's age. A record from a snapshot or a repair has the time of publishing instead, so it is used
	// only if the row has no time at all.
	datesRow := record.provenance.has(cameFromBinlog) || row.writtenMillis == 0

	// A delivered row was matched by its content or by its id, so if its expected record has an id, the record has the
	// same id. row.match.isTooRecent is already set if dateByNewestRecord has found a recent equal record.
	return recordMatch{
		sameID:         row.ids.has(hasID),
		sameContent:    whole || record.value == row.value,
		isTooRecent:    row.match.isTooRecent || datesRow && record.kafkaMillis >= dueBeforeMillis,
		isFromSnapshot: record.provenance.has(cameFromSnapshot),
	}
}
