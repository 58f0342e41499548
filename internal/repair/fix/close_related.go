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

// One row can be part of several problems. For example, a row can have a dead letter and also be on the list of changed
// rows, because the operator has corrected it. This file closes the problems whose rows have reached Kafka through
// other work, so that the operator does not have to run fix for each of them.
//
// A record with the row's id is not enough for that, because it may belong to a newer row that has reused the id. So a
// row leaves a row list only if it is repaired (isRepaired), and a dead letter is closed only if the delivered row is
// known to be its own (rowDelivered).
//
// Most errors are ignored here. The rows are already published, and a problem that cannot be closed simply stays listed
// with its steps.

// Recount makes a running relay check its problems with the given code again now, instead of at its next periodic
// check. Use it only for the problems that the relay finds by counting, which are pending rows and dead letters. For
// those codes, a dismissal only triggers a new count.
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

// Published describes the work of a command that has just published rows to their topics.
type Published struct {
	Since time.Time // when the command began to publish
	// Redriven is set if the command was a redrive. It has then resolved its dead letters itself, so FinishPublishing
	// cannot tell which rows were published.
	Redriven bool
}

// FinishPublishing is called after a command other than fix has published rows. It closes the dead letters and the
// entries of row lists whose rows are now in Kafka, marks or deletes those rows, and makes the relay count again. It
// returns the number of marked or deleted rows, even with an error. It does not use Job.Operator, which may be nil.
func (j *Job) FinishPublishing(ctx context.Context, p Published) (changed int64, err error) {
	defer Recount(ctx, j.Relay, problem.RowsPending)
	defer Recount(ctx, j.Relay, problem.DeadLetters)

	var rows []loss.Rows
	if !p.Redriven {
		// If the lock is taken, the running fix will close the dead letters itself.
		_ = j.Source.WithLock(ctx, func() error {
			rows = j.closeDeliveredDeadLetters(ctx, p.Since)
			return nil
		})
	}
	rows = append(rows, j.dismissRepairedRows(ctx)...)

	// rows may include rows that are not in Kafka. That is safe, because marking and deleting both compare them first.
	for _, some := range rows {
		n, markErr := j.markDelivered(ctx, some)
		changed, err = changed+n, cmp.Or(err, markErr)
	}

	// DeleteVerified deletes the rows that are due under a delayed delete, among the named rows and those marked as
	// failed. After a redrive, the published rows are unknown, so a nil selection makes it consider all rows.
	named := outboxread.NewIDSelection(rows...)
	if p.Redriven {
		named = nil
	}
	deleted, deleteErr := j.Source.DeleteVerified(ctx, named)
	return changed + deleted, cmp.Or(err, deleteErr)
}

// closeRelatedProblems closes the dead letters and the entries of row lists whose rows a resolver has published since
// the given time. Unlike FinishPublishing, it does not mark or delete rows, because the resolver's own plan covers
// that.
func (pr *problemRun) closeRelatedProblems(ctx context.Context, since time.Time) {
	// The resolver for dead_letters has already stored the states of its dead letters. After any other resolver, close the
	// dead letters here, and make the relay count again if any were closed.
	if pr.problem.Code != problem.DeadLetters && len(pr.closeDeliveredDeadLetters(ctx, since)) > 0 {
		Recount(ctx, pr.Relay, problem.DeadLetters)
	}
	pr.dismissRepairedRows(ctx)
}

// markDelivered marks those of the given rows that are in Kafka, and returns their number.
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

// closeDeliveredDeadLetters finds the dead letters whose rows have been published since the given time, and stores
// their state as repaired. It returns their rows, even if storing the state has failed, because the rows are in Kafka
// either way.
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
			_, _ = q.Resolve(ctx, s, deadletter.Repaired, forReal)
		}
		q.Close()
	}
	return deadLetterRows(closed)
}

// deliveredDeadLetters returns the pending or discarded dead letters of q whose rows have been published since the
// given time. It returns nil after an error.
func (j *Job) deliveredDeadLetters(ctx context.Context, q DeadLetters, since time.Time) []*deadletter.Entry {
	list, err := listDeadLetters(ctx, q, deadletter.State.ExplainsMissingRow)
	if err != nil {
		return nil
	}

	// The first comparison reads only the new records, which is fast and rules out most dead letters. The second reads the
	// older records too, for the remaining rows, because those records show whether an id was reused.
	for _, from := range []time.Time{since, {}} {
		p := deadLetterPlan{deadLetterBatch: list}
		err := p.findRows(ctx, j, list.entries, from)
		const chosenByID = false // it has no effect on rowDelivered, the only state that is used here
		p.classifyRows(chosenByID)
		p.close()
		if err != nil {
			return nil
		}
		list.entries = p.withState(list.entries, rowDelivered)
	}
	return list.entries
}

// dismissRepairedRows removes the repaired rows from the lists of skipped and changed rows. It returns all the listed
// rows, repaired or not, of each list in which it has found a repaired row.
func (j *Job) dismissRepairedRows(ctx context.Context) (rows []loss.Rows) {
	c, err := j.Source.Checkpoint(ctx)
	if err != nil {
		return nil
	}

	for _, list := range skippedAndFilledLists(c) {
		// The zero HaltedAt sets no limit on how far back Kafka is read.
		ids, err := j.repairedListedIDs(ctx, &list, verify.HaltedAt{})
		if err != nil {
			break
		}
		if len(ids) > 0 {
			rows = append(rows, list.Rows())
		}

		// Close the whole list only if both the listed and the unlisted rows are repaired. Otherwise remove only the repaired
		// ids. unlistedAreRepaired is false if the list has no id range for unlisted rows, and dismissRows then does the
		// work.
		if len(ids) == len(list.IDs) && j.unlistedAreRepaired(ctx, &list) {
			_ = j.Relay.Dismiss(ctx, list.ID())
		} else {
			dismissRows(ctx, j.Relay, &list, ids)
		}
	}
	return rows
}

func skippedAndFilledLists(c *checkpoint.Checkpoint) []rowlist.TableRows {
	return slices.Concat(skippedRows.listsIn(c), filledRows.listsIn(c))
}

// dismissRows removes the rows with the given ids from a row list. ids must be distinct ids from list.IDs, so equal
// lengths mean all listed rows, for which a single request is enough.
func dismissRows(ctx context.Context, r Relay, list *rowlist.TableRows, ids []string) {
	if len(ids) > 0 && len(ids) == len(list.IDs) {
		_ = r.Dismiss(ctx, list.ListedID())
		return
	}
	for _, id := range ids {
		_ = r.Dismiss(ctx, list.RowID(id))
	}
}

// repairedListedIDs returns the ids of the listed rows that are repaired, judged by the rows' current values in their
// table. If h is not the zero value, Kafka is read only from the time that h gives.
func (j *Job) repairedListedIDs(ctx context.Context, list *rowlist.TableRows, h verify.HaltedAt) ([]string, error) {
	if len(list.IDs) == 0 {
		return nil, nil
	}

	q := requestByIDs(list.Rows())
	// Listing all statuses makes Each deliver a finding for every row that the comparison reads.
	q.ListedStatuses, q.Halted = verify.Statuses(), h
	r, err := j.Source.Compare(ctx, q)
	if err != nil {
		return nil, err
	}
	defer r.Close()

	// published says for each id whether the id is repaired. Several rows may share an id, and all of them must then be
	// repaired. repairedCount equals the number of compared rows exactly if every row is repaired.
	published := map[string]bool{}
	var repairedCount int
	err = r.Each(ctx, func(f verify.Finding) error {
		id := f.ListedID()
		earlier, seen := published[id]
		published[id] = (earlier || !seen) && isRepaired(&f)
		if published[id] {
			repairedCount++
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	// A row has no finding if the cleanup has already deleted it. It still counts if this job has published it. That is
	// checked only for a list that identifies its rows by their id column, which is what a nil list.Key means.
	for id := range list.IDs {
		if _, found := published[id]; !found && list.Key == nil {
			published[id] = j.publishedFromTable[listedRowID(list.Table, "", id)]
		}
	}

	// Return all ids if the comparison is complete and every row in it is repaired. Otherwise return only the published
	// ids. allRepaired is needed for a list that identifies its rows by a key other than their id column, because the
	// findings may then match none of the list's ids. A comparison that finds fewer rows than it was given ids is
	// incomplete, so deleted rows do not make allRepaired true.
	t := r.Totals()
	allRepaired := len(t.IncompleteReasons) == 0 && int64(repairedCount) == t.Rows
	ids := slices.Sorted(maps.Keys(list.IDs))
	return slices.DeleteFunc(ids, func(id string) bool { return !allRepaired && !published[id] }), nil
}

// closeAuditLosses closes the possible losses that the audit has opened, if their rows are now in Kafka. If only some
// rows of a loss are repaired, it removes those rows from the loss.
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

		// allDelivered requires that every row is delivered and that there are no IncompleteReasons. Incomplete is stricter:
		// it is also set if deleted rows may be absent from the binlog. That matters only if the loss does not name its rows
		// by id (q.IDs is nil), because a named row that is not found is one of the IncompleteReasons.
		t := r.Totals()
		if (q.IDs != nil || !t.Incomplete) && allDelivered(t) {
			_ = j.Relay.Dismiss(ctx, l.ID)
		} else {
			j.narrowLoss(ctx, l, t)
		}
	}
}
