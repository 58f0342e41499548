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

// WarnOfUnmatchedRows warns of expired rows that retention keeps, because no rule matches them. It looks at the first
// published rows of each table, which is where kept rows gather. It changes nothing.
func WarnOfUnmatchedRows(ctx context.Context, o *Options) (found []checks.Result, err error) {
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

func (w *writer) countUnmatched(ctx context.Context, t *Table) (int, error) {
	filter := newRuleFilter(w, t)
	defer filter.close()
	if t.Policy.Retention == 0 || filter.matchesAll {
		return 0, nil
	}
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
	// Retention may be deleting the others, so only rows that are read count.
	_, err = filter.matchingRows(ctx, expired, func(*row, error) error { return nil })
	return filter.unmatched, err
}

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
