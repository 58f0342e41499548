package fix

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
)

// This file takes rows off the list of problems once a command has settled them. Its errors are not reported: the
// rows are published, and the problem stays listed with its steps.

// Recount has a running relay look again at its problems of one code, which it would otherwise do a little later.
func Recount(ctx context.Context, r Relay, code problem.Code) {
	st, err := r.Status()
	if err != nil {
		return
	}
	for _, p := range st.Problems {
		if p.Code == code {
			_ = r.Dismiss(ctx, p.ID)
		}
	}
}

// Published describes what a command has just sent to the rules' topics.
type Published struct {
	Since time.Time // when it began
	// Redriven is set if it has ended dead letters itself, so that their rows are not known here.
	Redriven bool
}

// FinishPublishing follows any other command that has published rows. It ends the dead letters and the listed rows that Kafka now
// has, marks or deletes those rows, and has the relay count again. It returns how many it has marked or deleted, also
// with an error. It needs no Operator.
func (j *Job) FinishPublishing(ctx context.Context, p Published) (changed int64, err error) {
	defer Recount(ctx, j.Relay, problem.RowsPending)
	defer Recount(ctx, j.Relay, problem.DeadLetters)

	var rows []loss.Rows
	if !p.Redriven {
		_ = j.Source.WithLock(ctx, func() error { // a running fix ends them itself
			rows = j.closeDeliveredDeadLetters(ctx, p.Since)
			return nil
		})
	}
	rows = append(rows, j.dismissRepairedRows(ctx)...)

	for _, some := range rows {
		n, markErr := j.markDelivered(ctx, some)
		changed, err = changed+n, cmp.Or(err, markErr)
	}

	named := outboxread.NewIDSelection(rows...)
	if p.Redriven {
		named = nil
	}
	deleted, deleteErr := j.Source.DeleteVerified(ctx, named)
	return changed + deleted, cmp.Or(err, deleteErr)
}

// closeRelatedProblems is the part of Settle that is left after a fixer, which marks and deletes by its own plan.
func (pr *problemRun) closeRelatedProblems(ctx context.Context, since time.Time) {
	if pr.problem.Code != problem.DeadLetters && len(pr.closeDeliveredDeadLetters(ctx, since)) > 0 {
		Recount(ctx, pr.Relay, problem.DeadLetters)
	}
	pr.dismissRepairedRows(ctx)
}

func (j *Job) markDelivered(ctx context.Context, rows loss.Rows) (int64, error) {
	q := requestByIDs(rows)
	q.PreparesMarking = true
	r, err := j.Source.Compare(ctx, q)
	if err != nil {
		return 0, err
	}
	defer r.Close()
	return r.MarkDelivered(ctx)
}

// closeDeliveredDeadLetters stores as repaired the dead letters whose rows were published since some time, and returns those rows.
func (j *Job) closeDeliveredDeadLetters(ctx context.Context, since time.Time) []loss.Rows {
	var closed []*deadletter.Entry
	topics, _ := j.Source.DeadLetterTopics(ctx)
	for _, topic := range topics {
		q, err := j.Source.OpenDeadLetters(ctx, topic)
		if err != nil {
			continue
		}

		var s deadletter.Selection
		for _, e := range j.deliveredDeadLetters(ctx, q, since) {
			s.Locations = append(s.Locations, e.Location)
			closed = append(closed, e)
		}
		if len(s.Locations) > 0 {
			_, _ = q.Resolve(ctx, s, deadletter.Repaired, false)
		}
		q.Close()
	}
	return deadLetterRows(closed)
}

// deliveredDeadLetters first reads only the new records. It reads the older ones for the rows that it has found, because
// they show whether an id was used again.
func (j *Job) deliveredDeadLetters(ctx context.Context, q DeadLetters, since time.Time) []*deadletter.Entry {
	list, err := listDeadLetters(ctx, q, deadletter.State.ExplainsMissingRow)
	if err != nil {
		return nil
	}

	for _, from := range []time.Time{since, {}} {
		p := deadLetterPlan{deadLetterBatch: list}
		err := p.findRows(ctx, j, list.entries, from)
		p.classifyRows(false)
		p.close()
		if err != nil {
			return nil
		}
		list.entries = p.withState(list.entries, rowDelivered)
	}
	return list.entries
}

// dismissRepairedRows takes the skipped and the changed rows off their lists, as far as commands have published them. It returns
// those rows.
func (j *Job) dismissRepairedRows(ctx context.Context) (rows []loss.Rows) {
	c, err := j.Source.Checkpoint(ctx)
	if err != nil {
		return nil
	}
	for _, n := range skippedAndFilledLists(c) {
		ids, err := j.repairedListedIDs(ctx, &n, verify.HaltedAt{})
		if err != nil {
			break
		}
		if len(ids) > 0 {
			rows = append(rows, n.Rows())
		}

		if len(ids) == len(n.IDs) && j.unlistedAreRepaired(ctx, &n) {
			_ = j.Relay.Dismiss(ctx, n.ID())
		} else {
			dismissRows(ctx, j.Relay, &n, ids)
		}
	}
	return rows
}

func skippedAndFilledLists(c *checkpoint.Checkpoint) []rowlist.TableRows {
	return slices.Concat(skippedRows.listsIn(c), filledRows.listsIn(c))
}

// dismissRows takes some of a notice's rows off its list.
func dismissRows(ctx context.Context, r Relay, n *rowlist.TableRows, ids []string) {
	if len(ids) > 0 && len(ids) == len(n.IDs) {
		_ = r.Dismiss(ctx, n.ListedID())
		return
	}
	for _, id := range ids {
		_ = r.Dismiss(ctx, n.RowID(id))
	}
}

// repairedListedIDs returns the listed rows whose current values a repair or a replay has published.
func (j *Job) repairedListedIDs(ctx context.Context, n *rowlist.TableRows, h verify.HaltedAt) (ids []string, _ error) {
	if len(n.IDs) == 0 {
		return nil, nil
	}
	q := requestByIDs(n.Rows())
	q.ListedStatuses, q.Halted = verify.Statuses(), h
	r, err := j.Source.Compare(ctx, q)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	published := map[string]bool{} // by id, which several rows may share
	var all int
	err = r.Each(ctx, func(f verify.Finding) error {
		id := f.ListedID()
		earlier, seen := published[id]
		published[id] = (earlier || !seen) && isRepaired(&f)
		if published[id] {
			all++
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	for id := range n.IDs { // the cleanup may have been faster
		if _, found := published[id]; !found && n.Key == nil {
			published[id] = j.publishedFromTable[listedRowID(n.Table, "", id)]
		}
	}

	// If the list names rows by another key than their id column, the findings match no id. Such rows close together.
	t := r.Totals()
	whole := len(t.IncompleteReasons) == 0 && int64(all) == t.Rows
	ids = slices.Sorted(maps.Keys(n.IDs))
	return slices.DeleteFunc(ids, func(id string) bool { return !whole && !published[id] }), nil
}

// closeAuditLosses dismisses the audit's possible losses whose rows Kafka now has.
func (j *Job) closeAuditLosses(ctx context.Context) {
	c, err := j.Source.Checkpoint(ctx)
	if err != nil {
		return
	}
	for _, l := range c.Losses {
		if l.Reason != loss.Audit {
			continue
		}
		q := verify.RequestForLoss(l)
		r, err := j.Source.Compare(ctx, q)
		if err != nil {
			return
		}
		r.Close()
		t := r.Totals()
		if (q.IDs != nil || !t.Incomplete) && allDelivered(t) {
			_ = j.Relay.Dismiss(ctx, l.ID)
		} else {
			j.narrowLoss(ctx, l, t)
		}
	}
}
