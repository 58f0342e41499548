package afterpublish

import (
	"fmt"

	"outbox-relay/binlog"
	"outbox-relay/internal/support/quote"
)

// keptRows are the published rows of a table that retention has stepped over.
type keptRows struct {
	refused      rowCount // the server does not let them be read, deleted or archived
	refusalCause error    // of the first refused row
	undated      rowCount // without a valid published_at
	unmatched    int      // by any rule
	absentTopic  absentTopicRows
}

// rowCount counts rows, and describes the first of them.
type rowCount struct {
	rows     int
	firstKey string
}

func (t *rowCount) add(rows int, describe func() string) {
	if t.rows == 0 {
		t.firstKey = describe()
	}
	t.rows += rows
}

func (k *keptRows) total() int {
	return k.refused.rows + k.undated.rows + k.unmatched + k.absentTopic.rows
}

func (k *keptRows) refusalError(table binlog.TableName) error {
	if k.refused.rows == 0 {
		return nil
	}
	return fmt.Errorf("table %s: could not delete %s, the first with %s: %w", table,
		quote.Count(k.refused.rows, "expired row"), k.refused.firstKey, k.refusalCause)
}

func (k *keptRows) undatedWarning(table binlog.TableName) string {
	if k.undated.rows == 0 {
		return ""
	}
	return fmt.Sprintf("table %s: keeping %s whose time of publishing is NULL, zero, in the future, "+
		"or long before the time of creation; the first is the row with %s", table, quote.Count(k.undated.rows, "row"),
		k.undated.firstKey)
}
