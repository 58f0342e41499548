package afterpublish

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/table/outbox"
)

// This file detects rows that stay in their table for good after a change of after_publish. There are two cases. With
// action: delete, the relay deletes only the rows that it publishes itself, so nothing deletes the rows that were
// marked earlier, by action: mark or by an existing publisher. And if after_publish is removed during a delayed delete,
// nothing deletes the rows that were still waiting. The check command and the relay use these functions to warn the
// operator. Nothing here changes a row.

// WarnOfMarkedRows returns a warning for each table with action: delete that has rows marked as published among its
// first rows. Each warning contains a DELETE statement that the operator can run.
//
// polls must be set in poll mode. The statement then excludes the rows that the poller has yet to publish, even if
// another column says that they were sent.
func WarnOfMarkedRows(ctx context.Context, o *Options, polls bool) (found []checks.Result, err error) {
	if !slices.ContainsFunc(o.Rules, func(r outbox.Rule) bool { return r.Policy.Action == outbox.Delete }) {
		return nil, nil
	}

	w := newWriter(o)
	defer w.close()
	if err := w.connect(ctx); err != nil {
		return nil, err
	}

	tables, err := o.Rules.Tables(ctx, w.session.Conn, w.session.FoldCase)
	for _, name := range tables {
		if policy, _ := o.Rules.PolicyOf(name, w.session.FoldCase); policy.Action != outbox.Delete {
			continue
		}

		_, err := w.withTable(ctx, name, func(t *Table) error {
			warnings, err := w.checkForMarkedRows(ctx, t, polls)
			found = append(found, warnings...)
			return err
		})
		if err != nil {
			return found, err
		}
	}
	return found, err
}

// checkForMarkedRows returns at most one warning for table t. It first looks for rows that are marked in the columns
// that after_publish uses. If there are none, it looks for the marks of an existing publisher, such as state = 'SENT'.
// outbox.FindSentMark guesses that column from its name.
func (w *writer) checkForMarkedRows(ctx context.Context, t *Table, polls bool) ([]checks.Result, error) {
	var exceptPending string
	if polls {
		exceptPending = " AND (" + t.Pending() + ") IS NOT TRUE"
	}

	// first selects value from one row that meets condition. To stay cheap on a large table, it searches only the first
	// quickScanRows rows in key order.
	first := func(value, condition string) ([][]string, error) {
		return w.query(ctx, fmt.Sprintf(
			"SELECT v FROM (SELECT %s AS v, %s AS marked FROM %s ORDER BY %s LIMIT %d) head WHERE marked LIMIT 1",
			value, condition+exceptPending, t.ByKey(), outbox.List(t.Key, outbox.Quoted), quickScanRows))
	}

	// sent describes the existing publisher's column, and is nil if none was recognized. RecordsSuccess means that the
	// table has a column in which after_publish can mark a row as published.
	sent := outbox.FindSentMark(t.Policy, t.Described)
	if t.RecordsSuccess() {
		// Without a status column, a row counts as published by its published_at alone. Exclude the rows that the existing
		// publisher's own column shows as failed.
		var notFailed string
		if t.Status == nil {
			notFailed = sent.NotFailed()
		}

		switch marked, err := first("1", t.Published()+notFailed); {
		case err != nil:
			return nil, err
		case len(marked) > 0:
			return []checks.Result{t.markedWarning("", t.readablePublishedSQL()+notFailed+exceptPending)}, nil
		}
	}

	if sent == nil {
		return nil, nil
	}

	// Select the column's value from one sent row, so that the printed DELETE can name that value.
	marked, err := first(outbox.Printed(sent.Column), sent.Condition())
	if len(marked) == 0 {
		return nil, err
	}

	proviso := "make sure that only a publisher sets " + outbox.Quoted(sent.Column) + "; "
	return []checks.Result{t.markedWarning(proviso, sent.ConditionLike(marked[0][0])+exceptPending)}, nil
}

// markedWarning builds the warning, with a DELETE for the rows that meet condition. proviso is empty, or is something
// that the operator must check first.
func (t *Table) markedWarning(proviso, condition string) checks.Result {
	step := "once you no longer need these rows (you may need them to publish events that a previous publisher lost),"
	if archive, ok := t.Policy.ArchiveOf(t.Name); ok {
		step = "copy them to " + archive.String() + ", and then"
	}
	statement := fmt.Sprintf("DELETE FROM %s WHERE %s LIMIT 10000", sqlname.QuoteTable(t.Name), condition)

	return checks.New(checks.Warning, "marked rows of", t.Name.String(),
		"rows that are already marked as published stay in the table, because action: delete removes only the rows that "+
			"the relay publishes",
		problem.Run(problem.Fix, proviso+step+" repeat this statement until it affects no row",
			sqlname.ForOperator(statement)))
}

// readablePublishedSQL returns the same condition as Published, for printing. Published writes a text status as a
// hexadecimal literal, so this version puts the status in quotes if it needs no escaping.
func (t *Table) readablePublishedSQL() string {
	// Without a status column, or with an integer status, the condition has no such literal.
	if t.Status == nil || outbox.IsInteger(t.Status) || !sqlname.Plain(t.Values.Published) {
		return t.Published()
	}
	return fmt.Sprintf("%s = '%s'", outbox.Quoted(t.Status), t.Values.Published)
}

// HasDelayedDeletes reports whether published rows were waiting for a delayed delete when a checkpoint was saved.
// marking is the checkpoint's Marking field, which holds a markingProgress as JSON.
func HasDelayedDeletes(marking json.RawMessage) bool {
	var stored struct {
		Delayed bool `json:"delayed"`
	}
	return json.Unmarshal(marking, &stored) == nil && stored.Delayed
}
