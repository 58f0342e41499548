package afterpublish

import (
	"context"
	"sync"
	"time"

	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/outbox"
)

// This file connects the package to the gate, cleanup.Decide, which must allow every DELETE of outbox rows. The gate
// does no I/O. The functions here collect the facts that it needs from the relay, the audit and the topic survey, and
// act on its answer: delete the rows, wait, or keep them.
//
// A writer calls deletableRows just before each DELETE.

const (
	// minGateRetryDelay is the first wait before the gate is asked again. A topic survey usually finishes within it.
	minGateRetryDelay = 20 * time.Millisecond
	// minReportedWait is how long a wait must last before the status shows it.
	minReportedWait = 10 * time.Second
)

// topicsNeverChecked is the topicsCheckedAt of rows whose topics are not known to exist.
var topicsNeverChecked time.Time

// askGate completes the facts about some rows, and returns the gate's decision. It does not block. If the decision
// needs a recent topic survey, askGate requests one, and the gate answers "wait" until the survey has finished.
//
// topicsCheckedAt is when the topics of these rows were last known to exist, or zero if they were never checked. Topics
// that were already absent at that time do not matter, because they are not the topics of these rows.
func (o *Options) askGate(
	e cleanup.Evidence, p *outbox.Policy, rows cleanup.RowFacts, topicsCheckedAt time.Time,
) cleanup.Decision {
	// Do not request a survey if there is none to ask (a command), if the rows must wait for their delay anyway, or if the
	// gate needs none for this evidence and policy.
	if o.Topics == nil || rows.Due == cleanup.Unmet || !cleanup.NeedsSurvey(e, p) {
		rows.TopicsExist = cleanup.DoesNotApply
		return cleanup.Decide(e, p, rows, o.Process())
	}

	confirmed, topicIsAbsent := o.Topics.Surveyed(topicsCheckedAt)
	// The process facts must be read after the survey's result, because a survey can open a possible loss.
	process := o.Process()
	process.Surveyed, rows.TopicsExist = cleanup.MetIf(confirmed), cleanup.MetIf(!topicIsAbsent)
	return cleanup.Decide(e, p, rows, process)
}

// LossHolds reports whether an open possible loss currently blocks the deleting of rows whose retention is over.
func (o *Options) LossHolds() bool {
	// For expired rows the answer does not depend on the policy, so an empty one is passed. It does depend on whether the
	// audit is on.
	return o.Process().Losses.Hold(cleanup.Expired, &outbox.Policy{}, o.Audit != nil)
}

// auditFact returns the gate's fact about whether the audit has checked some rows, as decided by isAudited. Without an
// audit, the fact does not apply.
func (o *Options) auditFact(isAudited func(AuditProgress) bool) cleanup.Fact {
	if o.Audit == nil {
		return cleanup.DoesNotApply
	}
	return cleanup.MetIf(isAudited(o.Audit))
}

// deletableRows returns those of the given rows of batch b that may be deleted now, and the decision that allows it.
// The other rows must stay in the table.
//
// If the gate says to wait, the behavior depends on the writer's evidence. Rows from the binlog (Stored) and rows that
// were just published (Acknowledged) would not be found again, so the call blocks until the gate allows them. Rows from
// a scan of their table will be found by the next scan, and their evidence would be outdated after a long wait. For
// those rows the call waits only for a topic survey, and otherwise returns an error that wraps cleanup.ErrBlocked.
func (w *writer) deletableRows(ctx context.Context, t *Table, b *batch, rows []*row) ([]*row, cleanup.Decision, error) {
	mustBlock := w.evidence == cleanup.Stored || w.evidence == cleanup.Acknowledged
	topicsCheckedAt := w.comparedAt
	defer w.wait.set("")

	for attempt := 1; ; attempt++ {
		var err error
		d := w.o.askGate(w.evidence, &t.Policy, w.batchFacts(t, b), topicsCheckedAt)

		switch {
		case d.Result() == cleanup.Delete:
			return rows, d, nil
		case d.Reason() == cleanup.NoEvidence:
			// The table's policy never deletes rows on this kind of evidence.
			return nil, d, nil
		case d.Reason() == cleanup.TopicAbsent && w.comparedAt.IsZero():
			// Some topic is absent. Leave out the rows that may belong to an absent topic, and ask again for the rest. With the
			// new topicsCheckedAt, only a topic that is found missing later leads back to this case. Rows that were compared
			// with Kafka do not take this case, because the topic has gone since their comparison.
			topicsCheckedAt = time.Now()
			rows, err = w.rowsWithExistingTopics(ctx, t, b, rows)
		case mustBlock || d.Reason() == cleanup.AwaitsSurvey:
			w.wait.set(d.Reason())
			pause := gateRetryDelay(d.Reason(), attempt)
			w.timeAtGate += pause
			err = backoff.Sleep(ctx, pause)
		default:
			err = d.Err()
		}
		if err != nil {
			return nil, d, err
		}
	}
}

// batchFacts returns the gate's facts about the rows of a batch, except for the fact about their topics, which askGate
// adds.
func (w *writer) batchFacts(t *Table, b *batch) cleanup.RowFacts {
	switch w.evidence {
	case cleanup.Stored:
		// The marker's binlog reader collected these facts when it read the rows.
		return b.gateFacts
	case cleanup.Expired:
		// Retention's scan has already excluded the rows that have not expired or that the audit has not reached. Audited
		// therefore only requires that the audit has released some rows of the table for deletion.
		//
		// The DELETE excludes updated rows by the ids in the table's row list. NotUpdated therefore requires that the list
		// has all those ids. Unlisted is the number of updated rows whose ids the list does not store.
		updates := w.o.updatedRowList(t)
		return cleanup.RowFacts{
			Due:        cleanup.Met,
			Audited:    w.o.auditFact(func(a AuditProgress) bool { return !a.ReleasedThrough(t.Name).IsZero() }),
			NotUpdated: cleanup.MetIf(updates == nil || updates.Unlisted == 0),
		}
	}
	// For the other kinds of evidence, the comparison with Kafka or the DELETE itself selects only rows that are due.
	return cleanup.RowFacts{Due: cleanup.Met}
}

// gateWait records why one goroutine is waiting for the gate, so that other goroutines can report it. It is safe for
// concurrent use.
type gateWait struct {
	mu     sync.Mutex
	reason cleanup.Reason // empty while the goroutine is not waiting
	since  time.Time      // when the reason last changed
}

func (w *gateWait) set(reason cleanup.Reason) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if reason != w.reason {
		w.reason, w.since = reason, time.Now()
	}
}

func (w *gateWait) get() cleanup.Reason {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.reason
}

// addToStatus adds the wait to st if it has lasted for minReportedWait. Waiting for the end of a delay (NotDue) is
// normal, and is not reported.
func (w *gateWait) addToStatus(st *cleanup.Status) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.reason != "" && w.reason != cleanup.NotDue && time.Since(w.since) >= minReportedWait {
		st.WaitsFor, st.WaitingSince = w.reason, w.since.UTC()
	}
}
