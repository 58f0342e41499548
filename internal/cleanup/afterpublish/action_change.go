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

// This file finds the rows that a change of after_publish leaves in their tables.

// WarnOfMarkedRows warns of the tables with action: delete whose first rows are marked as published, as after action: mark or
// an earlier worker. Nothing deletes those. It changes nothing. If the relay polls, the printed DELETE leaves out the
// rows that the poller has yet to publish, even if another column calls them sent.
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

// checkForMarkedRows returns at most one warning: for the marks that after_publish names, or else for an outbox.SentMark.
func (w *writer) checkForMarkedRows(ctx context.Context, t *Table, polls bool) ([]checks.Result, error) {
	var exceptPending string
	if polls {
		exceptPending = " AND (" + t.Pending() + ") IS NOT TRUE"
	}

	first := func(value, condition string) ([][]string, error) {
		return w.query(ctx, fmt.Sprintf(
			"SELECT v FROM (SELECT %s AS v, %s AS marked FROM %s ORDER BY %s LIMIT %d) head WHERE marked LIMIT 1",
			value, condition+exceptPending, t.ByKey(), outbox.List(t.Key, outbox.Quoted), quickScanRows))
	}

	sent := outbox.FindSentMark(t.Policy, t.Described)
	if t.RecordsSuccess() {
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
	marked, err := first(outbox.Printed(sent.Column), sent.Condition())
	if len(marked) == 0 {
		return nil, err
	}
	proviso := "make sure that only a publisher sets " + outbox.Quoted(sent.Column) + "; "
	return []checks.Result{t.markedWarning(proviso, sent.ConditionLike(marked[0][0])+exceptPending)}, nil
}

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

// readablePublishedSQL is Published with a status that people can read, if it needs no escapes.
func (t *Table) readablePublishedSQL() string {
	if t.Status == nil || outbox.IsInteger(t.Status) || !sqlname.Plain(t.Values.Published) {
		return t.Published()
	}
	return fmt.Sprintf("%s = '%s'", outbox.Quoted(t.Status), t.Values.Published)
}

// HasDelayedDeletes reports whether a value of Checkpoint.Marking has published rows that wait for a delayed delete.
func HasDelayedDeletes(marking json.RawMessage) bool {
	var stored struct {
		Delayed bool `json:"delayed"`
	}
	return json.Unmarshal(marking, &stored) == nil && stored.Delayed
}
