package outboxread

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"outbox-relay/router"
)

var errEnoughLeftovers = errors.New("no further row is wanted")

// ReadLeftovers visits at most limit rows that are not marked as published, match a rule, and were written before a
// time or have none. With an AUTO_INCREMENT key it stops at the first younger row. Otherwise the server examines all.
// The table must have an action. At the limit it returns the last key, for Scan.After.
func (r *Reader) ReadLeftovers(
	ctx context.Context, t *Table, before time.Time, limit int, how Scan, visit func(*Row) error,
) (last json.RawMessage, _ error) {
	byKey := *t
	byKey.OrderBy = ""
	var rec router.Record
	scan := tableScan{reader: r, table: &byKey, how: how, conn: how.ConnCache.take(ctx)}
	defer scan.close()
	scan.visit = func(row *Row) error {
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
		scan.conn = nil
	}
	return last, nil
}

func (s *tableScan) leftoverConditions(before time.Time) []string {
	conditions := []string{"(" + s.statusColumns.publishedCondition + ") IS NOT TRUE"}
	if s.time == nil || s.row.Ordered {
		return conditions
	}
	exact := *s.time
	exact.usesServerZone = false // or the rows of all time zones would be sent
	return append(conditions, exact.condition(&Selection{Until: before}))
}
