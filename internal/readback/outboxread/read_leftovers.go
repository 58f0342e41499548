package outboxread

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"outbox-relay/router"
)

// A leftover row is a row that the cleanup should have marked or deleted, but that is still pending in its table. This
// file finds the candidates for the sweeper, which then looks for their records in Kafka. It uses the same tableScan as
// ReadTable (read_table.go), with a condition that selects old rows that are not marked as published.

// errEnoughLeftovers ends the scan early. ReadLeftovers does not return it.
var errEnoughLeftovers = errors.New("no further row is wanted")

// ReadLeftovers calls visit for at most limit rows of t, in key order. It selects the rows that are not marked as
// published, are not ignored by the rules, and either are older than before or have no time. The table's policy must
// mark or delete rows.
//
// If the limit is reached, the result is the key of the last visited row. The caller can pass that key in Scan.After to
// continue. Otherwise the result is nil.
func (r *Reader) ReadLeftovers(
	ctx context.Context, t *Table, before time.Time, limit int, how Scan, visit func(*Row) error,
) (last json.RawMessage, _ error) {
	byKey := *t
	byKey.OrderBy = ""
	var rec router.Record
	scan := tableScan{reader: r, table: &byKey, how: how, conn: how.ConnCache.take(ctx)}
	defer scan.close()
	scan.visit = func(row *Row) error {

		// If the key follows the order of the INSERTs (row.Ordered), as an AUTO_INCREMENT key does, the first row that is too
		// recent ends the scan. With any other key, an old row may still follow, so the server has to examine the whole
		// table. A row without a time has Micros 0, so it is never too recent. limit counts down the rows that are still
		// wanted.
		switch isTooRecent := row.Micros >= before.UnixMicro(); {
		case limit == 0, isTooRecent && row.Ordered:
			return errEnoughLeftovers
		case isTooRecent:
			return nil
		}

		if outcome, _ := r.Route(row, row.Micros, &rec); outcome == router.Ignored {
			return nil
		}

		limit--
		if limit == 0 {
			last = scan.chunk.AppendKey(nil)
		}
		return visit(row)
	}

	err := scan.prepare(ctx)
	if err == nil {
		scan.query.Conditions = scan.leftoverConditions(before)
		err = scan.run(ctx)
	}
	if err != nil && !errors.Is(err, errEnoughLeftovers) {
		return nil, fmt.Errorf("table %s: %w", t.Name, err)
	}

	if how.ConnCache.keep(scan.conn) {
		scan.conn = nil // keeps scan.close from closing the cached connection
	}
	return last, nil
}

// leftoverConditions returns the SQL conditions for ReadLeftovers. If the rows come in the order of their INSERTs,
// there is no condition on the time, because the scan must receive the first recent row in order to stop there.
func (s *tableScan) leftoverConditions(before time.Time) []string {
	// Unlike NOT, IS NOT TRUE also selects the rows for which the condition is NULL.
	conditions := []string{"(" + s.statusColumns.publishedCondition + ") IS NOT TRUE"}
	if s.time == nil || s.row.Ordered {
		return conditions
	}

	// For a column in the server's time zone, the condition would normally allow for every other zone too. The server
	// would then send many hours of recent rows, so the condition is built for the assumed zone only.
	exact := *s.time
	exact.usesServerZone = false // or the rows of all time zones would be sent
	return append(conditions, exact.condition(&Selection{Until: before}))
}
