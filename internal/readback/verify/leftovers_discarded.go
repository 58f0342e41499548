package verify

import (
	"slices"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// Some rows stay pending because the relay left them unpublished on purpose: the row was skipped or dead-lettered, or
// it was edited (for example, to erase personal data) after it was published. Such a row is reported as a problem of
// its own. Once an operator has resolved that problem, the row must not be reported again as a leftover row.
//
// Nothing stores which rows these are, so this file recognizes them from the result of comparing them with Kafka. They
// are then kept without being reported, like rows that are marked as failed.

// wasDiscarded reports whether the relay has moved past the row e and knowingly left its current values unpublished.
func wasDiscarded(e *entry, status Status) bool {
	switch {
	case status == DeadLettered:
		return true
	// The row is in Kafka. Or it was written while the relay was not publishing its table, so the relay never read it.
	case status == Delivered, e.historyCoverage == rulehistory.BeforeStart:
		return false
	}

	// The status alone is not enough. The row is no longer DeadLettered once its dead letter has expired, and
	// Request.Strict reports a skipped row as Missing. So the row also counts if any of these flags is set: it is a poison
	// row, it is too large and its rule skips such rows, a skip or a permit covers it, or it was edited after it was
	// published.
	return e.routing.has(isPoison|isOversized) || e.history.has(wasSkippedByOperator) ||
		e.joined.has(wasEditedAfterPublish)
}

// isDiscardedLeftover is like wasDiscarded, but is true only in a table that the sweeper handles. The leftover rows of
// other tables are reported without a comparison, so their reports include discarded rows.
func (j *joiner) isDiscardedLeftover(e *entry, status Status) bool {
	return wasDiscarded(e, status) && slices.ContainsFunc(j.Rows.Tables, func(t outboxread.Table) bool {
		return t.Policy.Swept && router.TableName(t.Name) == j.tables.list[e.table].parsed
	})
}

// isRecordOfInsert reports whether a record with the row's id was published for the INSERT of this row, and not for an
// earlier row that had the same id. That is so if the id is unique, as it is together with an idempotency_key, or if
// the record's timestamp is within an hour (lookBackMargin) after the row was written. The record may also seem up to a
// second older than the row (roundingMillis), because a time column without fractions rounds the row's time.
func isRecordOfInsert(row, record *entry) bool {
	after := record.kafkaMillis - row.writtenMillis
	followsRow := row.writtenMillis > 0 && after > -roundingMillis && after < lookBackMargin.Milliseconds()

	return row.ids.has(hasUniqueID) || followsRow
}
