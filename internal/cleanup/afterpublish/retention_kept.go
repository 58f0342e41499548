package afterpublish

import (
	"fmt"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/support/quote"
)

// Retention scans a table for published rows that have expired, and deletes them. Some rows cannot or must not be
// deleted. The scan moves past those rows, so that they do not block the rest of the table. This file counts the kept
// rows by reason, and builds the messages that tell the operator about them. The RetentionCleaner puts the counts into
// its metrics, and the messages into the status.

// keptRows counts the published rows of one table that a scan has moved past without deleting them.
type keptRows struct {
	refused      rowCount        // rows that could not be read, deleted or archived, or that were locked
	refusalCause error           // the error for the first refused row
	undated      rowCount        // rows without a valid published_at, whose age is unknown
	unmatched    int             // expired rows that match no rule, and may belong to another program
	absentTopic  absentTopicRows // expired rows whose topic is absent from Kafka
}

// rowCount counts rows, and remembers the first row as an example for messages.
type rowCount struct {
	rows     int
	firstKey string // an SQL condition that identifies the first row, such as "`id` = 7"
}

// add increases the count by rows. If the count was zero, add calls describe to get firstKey.
func (t *rowCount) add(rows int, describe func() string) {
	if t.rows == 0 {
		t.firstKey = describe()
	}
	t.rows += rows
}

func (k *keptRows) total() int {
	return k.refused.rows + k.undated.rows + k.unmatched + k.absentTopic.rows
}

// refusalError returns an error that describes the refused rows, or nil if there are none.
func (k *keptRows) refusalError(table catalog.TableName) error {
	if k.refused.rows == 0 {
		return nil
	}
	return fmt.Errorf("table %s: could not delete %s, the first with %s: %w", table,
		quote.Count(k.refused.rows, "expired row"), k.refused.firstKey, k.refusalCause)
}

// undatedWarning returns a warning about the rows without a valid published_at, or "" if there are none.
func (k *keptRows) undatedWarning(table catalog.TableName) string {
	if k.undated.rows == 0 {
		return ""
	}
	return fmt.Sprintf("table %s: keeping %s whose time of publishing is NULL, zero, in the future, "+
		"or long before the time of creation; the first is the row with %s", table, quote.Count(k.undated.rows, "row"),
		k.undated.firstKey)
}
