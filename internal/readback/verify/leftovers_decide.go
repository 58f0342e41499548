package verify

import "outbox-relay/internal/table/rulehistory"

// A delete cannot be undone, so it needs more than the status Delivered. For example, row 7 is published, its table is
// truncated, and a new row 7 never reaches Kafka. The old record has the new row's id. Under a rule without an id, it
// may have its content. Only a record with both proves the row.

// recordMatch is what its record shows about a row. The zero value shows nothing.
type recordMatch struct {
	sameID      bool // the record has the row's id
	sameContent bool // it has the row's value, and the other parts as far as they can still be built
	isTooRecent bool // its time shows that the row is not due
	// isFromSnapshot is set if a snapshot has published it. With snapshot.where, the history cannot tell that.
	isFromSnapshot bool
}

// leftoverFacts is all that decides whether a leftover may be deleted. The zero value keeps it.
type leftoverFacts struct {
	status           Status
	record           recordMatch
	historyCoverage  rulehistory.Coverage
	hasTime          bool // the row has a time, so it is known to be due without a record
	isPending        bool // it is not marked as failed
	wasDiscarded     bool // see wasDiscarded
	looksAlreadySent bool // see trustsSentColumn
}

// leftoverAction is what becomes of a leftover.
type leftoverAction uint8

const (
	actionKeep          leftoverAction = iota // it is not due, or is marked as failed
	actionKeepDiscarded                       // it stays pending on purpose
	actionKeepSent                            // its table calls it sent, so it is the operator's to delete
	actionReport                              // it stays, and that is a problem
	actionDelete                              // Kafka has it
)

// decide returns the fate of a row. onlyOwn is Leftovers.KeepsRowsBeforeStart.
func (f leftoverFacts) decide(keepsRowsBeforeStart bool) leftoverAction {
	predatesRelay := keepsRowsBeforeStart && f.historyCoverage == rulehistory.BeforeStart && !f.record.isFromSnapshot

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

func (f leftoverFacts) isVerified() bool {
	return f.status == Delivered && f.record.sameID && f.record.sameContent
}

// wasCompacted reports whether compaction has removed the row's record. A newer record of its key does not show that it
// ever had one, so the relay must have been publishing its table to this cluster.
func (f leftoverFacts) wasCompacted() bool {
	return f.status == Compacted && f.hasTime && f.historyCoverage == rulehistory.Recorded && !f.wasDiscarded
}

// reportReason returns the reason for actionReport.
func (f leftoverFacts) reportReason(t *topic) string {
	switch {
	case f.status == Ignored: // only the rows that today's rules match are read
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

// leftoverFactsOf returns the proof of a row with its final status.
func (j *joiner) leftoverFactsOf(e *entry, status Status) leftoverFacts {
	return leftoverFacts{
		status: status, record: e.match, historyCoverage: e.historyCoverage, hasTime: e.writtenMillis > 0, isPending: e.state.has(isUnmarked),
		wasDiscarded: j.isDiscardedLeftover(e, status), looksAlreadySent: j.trustsSentColumn(e, status),
	}
}

// newRecordMatch compares a delivered row with its record. whole is false if the join has compared them only in part. Rows are
// due if they were written before due, in milliseconds.
func newRecordMatch(row, record *entry, whole bool, dueBeforeMillis int64) recordMatch {
	// The row's own time may be in another zone. If it has none, a snapshot's or a repair's is the best there is.
	datesRow := record.record.has(cameFromBinlog) || row.writtenMillis == 0

	return recordMatch{
		sameID:         row.ids.has(hasID),
		sameContent:    whole || record.value == row.value,
		isTooRecent:    row.match.isTooRecent || datesRow && record.millis >= dueBeforeMillis,
		isFromSnapshot: record.record.has(cameFromSnapshot),
	}
}
