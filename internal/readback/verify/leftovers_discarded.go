package verify

import (
	"slices"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// A skipped, dead-lettered or erased row has a problem of its own. Once an operator has closed that, the row must not
// return as a pending one. Nothing stores which rows these are, so the comparison recognizes them. They are kept, like
// the rows that are marked as failed.

// wasDiscarded reports whether the relay has passed a row, and has knowingly left its present values unpublished.
func wasDiscarded(e *entry, status Status) bool {
	switch {
	case status == DeadLettered:
		return true
	case status == Delivered, e.historyCoverage == rulehistory.BeforeStart:
		return false
	}
	// These facts outlast a dead letter, and a strict request has no status for them.
	return e.routing.has(isPoison|isOversized) || e.history.has(wasSkippedByOperator) || e.joined.has(wasEditedAfterPublish)
}

// isDiscardedLeftover is wasDiscarded in a table that the sweeper lists. Other tables are listed without a comparison.
func (j *joiner) isDiscardedLeftover(e *entry, status Status) bool {
	return wasDiscarded(e, status) && slices.ContainsFunc(j.Rows.Tables, func(t outboxread.Table) bool {
		return t.Policy.Swept && router.TableName(t.Name) == j.tables.list[e.table].parsed
	})
}

// isRecordOfInsert reports whether a record with a row's id is that of its INSERT, and not of an earlier row with that id.
func isRecordOfInsert(row, record *entry) bool {
	after := record.millis - row.writtenMillis
	followsRow := row.writtenMillis > 0 && after > -roundingMillis && after < lookBackMargin.Milliseconds()

	return row.ids.has(hasUniqueID) || followsRow
}
