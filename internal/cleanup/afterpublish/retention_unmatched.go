package afterpublish

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
)

// Retention does not delete a published row that no rule matches, because the row may belong to another program that
// shares the table. If no other program deletes those rows, they accumulate unnoticed. This file has the preflight
// check that warns about them. For example, if the only rule has the condition type = 'order', the check warns about
// expired rows with type = 'invoice'.

// WarnOfUnmatchedRows returns a warning for each table in which retention keeps expired rows because no rule matches
// them. It examines only the first published rows of each table, because kept rows accumulate there as the rows around
// them are deleted. It changes no row.
func WarnOfUnmatchedRows(ctx context.Context, o *Options) (found []checks.Result, err error) {
	// Rows can be kept only under a rule that has both a retention and conditions (When or WhenNot). A rule without
	// conditions matches every row of its table.
	mayKeep := func(r outbox.Rule) bool { return r.Policy.Retention > 0 && len(r.When)+len(r.WhenNot) > 0 }
	if !slices.ContainsFunc(o.Rules, mayKeep) {
		return nil, nil
	}

	w := newWriter(o)
	defer w.close()
	if err := w.connect(ctx); err != nil {
		return nil, err
	}

	tables, err := o.Rules.Tables(ctx, w.session.Conn, w.session.FoldCase)
	for _, name := range tables {
		_, err := w.withTable(ctx, name, func(t *Table) error {
			n, err := w.countUnmatched(ctx, t)
			if err == nil && n > 0 {
				found = append(found, t.unmatchedWarning(n))
			}
			return err
		})
		if err != nil {
			return found, err
		}
	}
	return found, err
}

// countUnmatched returns how many rows in the first page of the published rows of t have expired and match no rule.
func (w *writer) countUnmatched(ctx context.Context, t *Table) (int, error) {
	filter := newRuleFilter(w, t)
	defer filter.close()
	// No row is kept for this reason if the table has no retention, or if one of its rules has no conditions.
	if t.Policy.Retention == 0 || filter.matchesAll {
		return 0, nil
	}

	// Read only the first page that is not empty. The query selects the key and the age of the published rows, without a
	// further condition.
	var found [][]string
	err := new(keyScan).eachPage(ctx, w, t, t.publishedAgeQuery(""), func(first [][]string) error {
		found = first
		return rowscan.ErrStop
	})
	if err != nil && !errors.Is(err, rowscan.ErrStop) {
		return 0, err
	}

	var expired []*row
	for _, values := range found {
		if secondsExpired, hasValidTime := t.secondsExpired(values); hasValidTime && secondsExpired >= 0 {
			expired = append(expired, t.rowFromScan(values))
		}
	}

	// Use the filter's own count of the rows that it has read and rejected. The number of expired rows minus the number of
	// matching rows would be too high, because retention may have deleted some of the rows in the meantime.
	_, err = filter.matchingRows(ctx, expired, ignoreUnreadable)
	return filter.unmatched, err
}

// unmatchedWarning returns the warning for a table that has at least the given number of unmatched rows. A rule's
// conditions cannot always be written in SQL, so the operator has to complete the suggested DELETE.
func (t *Table) unmatchedWarning(rows int) checks.Result {
	step := "delete them"
	if archive, ok := t.Policy.ArchiveOf(t.Name); ok {
		step = "copy them to " + archive.String() + " and delete them"
	}
	remedy := "unless another relay or program owns these rows, " + step +
		": replace CONDITION with a condition that selects the rows that the rules ignore, and repeat "
	statement := fmt.Sprintf("DELETE FROM %s WHERE %s AND (CONDITION) LIMIT 10000",
		sqlname.QuoteTable(t.Name), t.Published())

	return checks.New(checks.Warning, "kept rows of", t.Name.String(),
		fmt.Sprintf("retention keeps published rows that match no rule (at least %d)", rows),
		problem.Do(remedy+sqlname.ForOperator(statement)))
}
