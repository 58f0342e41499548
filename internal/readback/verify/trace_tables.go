package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/quote"
)

// A trace looks for its id in several columns, and in tables that need not have them all. This file searches one table
// by each column in turn, and keeps track of the searches that it had to leave out.

// maxUnaskedScan is the most rows that a trace examines in a table for a column that the user has not named.
const maxUnaskedScan = 10_000

// columnSearch is what became of a trace's searches, of which there is one for each table and column.
type columnSearch struct {
	tried, absent int      // all searches, and those for which the table does not have the column
	skipped       []string // a note for each search that would have scanned a large table
}

func (s *columnSearch) foundNoColumn() bool { return s.tried > 0 && s.absent == s.tried }

// readTable visits the selected rows of one table.
func (src *rowSource) readTable(
	ctx context.Context, t *outboxread.Table, how outboxread.Scan, visit func(*outboxread.Row) error,
) (dating outboxread.TimeSource, err error) {
	s := src.tableSelection()
	if !src.isTrace() {
		return src.Rows.ReadTable(ctx, t, s, how, visit)
	}
	if src.request.GuessesColumn {
		how.MaxExamined = maxUnaskedScan
	}

	seen := map[string]bool{} // a row may have the id in two columns
	visitOnce := func(row *outboxread.Row) error {
		if seen[string(row.Position)] {
			return nil
		}
		seen[string(row.Position)] = true
		return visit(row)
	}

	for _, column := range src.request.IDColumns() {
		s.IDColumn, s.OtherIDColumns = column, nil
		src.search.tried++
		switch dating, err = src.Rows.ReadTable(ctx, t, s, how, visitOnce); {
		case errors.Is(err, outboxread.ErrNoIDColumn):
			src.search.absent++
		case errors.Is(err, outboxread.ErrNeedsScan):
			src.search.skipped = append(src.search.skipped, fmt.Sprintf("table %s is large and has no index for this "+
				"search; to scan the table, add --column %s", t.Name, quote.Shell(cmp.Or(column, "id"))))
		case err != nil:
			return dating, err
		}
	}
	return dating, nil
}
