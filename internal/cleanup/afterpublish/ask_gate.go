package afterpublish

import (
	"context"
	"sync"
	"time"

	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/outbox"
)

// This file gathers the facts for package cleanup, and waits when it says so.

const (
	// minGateRetryDelay is the first interval at which a batch asks again. Kafka usually responds within it.
	minGateRetryDelay = 20 * time.Millisecond
	// minReportedWait is the time from which the status shows a wait.
	minReportedWait = 10 * time.Second
)

// askGate does not block. It starts a survey of the topics if the rows need one. routed is when their topics were last
// known to exist, or zero.
func (o *Options) askGate(e cleanup.Evidence, p *outbox.Policy, rows cleanup.RowFacts, topicsCheckedAt time.Time) cleanup.Decision {
	if o.Topics == nil || rows.Due == cleanup.Unmet || !cleanup.NeedsSurvey(e, p) {
		rows.TopicsExist = cleanup.DoesNotApply
		return cleanup.Decide(e, p, rows, o.Process())
	}

	confirmed, topicIsAbsent := o.Topics.Surveyed(topicsCheckedAt)
	process := o.Process() // after the survey, which can open a possible loss
	process.Surveyed, rows.TopicsExist = cleanup.MetIf(confirmed), cleanup.MetIf(!topicIsAbsent)
	return cleanup.Decide(e, p, rows, process)
}

// LossHolds reports whether a possible loss keeps rows from being deleted after their retention.
func (o *Options) LossHolds() bool {
	return o.Process().Losses.Hold(cleanup.Expired, &outbox.Policy{}, o.Audit != nil)
}

// auditFact returns the fact that the audit has passed some rows.
func (o *Options) auditFact(isAudited func(AuditProgress) bool) cleanup.Fact {
	if o.Audit == nil {
		return cleanup.DoesNotApply
	}
	return cleanup.MetIf(isAudited(o.Audit))
}

// deletableRows returns those of a batch's rows that may be deleted now, with the decision for them. The others are kept.
//
// It blocks while rows have to wait that would not be found again. Those from a scan of their table wait only for a
// survey, since their evidence would be outdated after anything longer. Its error is then a cleanup.ErrHeld.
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
			return nil, d, nil
		case d.Reason() == cleanup.TopicAbsent && w.comparedAt.IsZero():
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

// batchFacts returns what is known about the rows of a batch, apart from their topics.
func (w *writer) batchFacts(t *Table, b *batch) cleanup.RowFacts {
	switch w.evidence {
	case cleanup.Stored:
		return b.gateFacts
	case cleanup.Expired: // the scan has left out the rows that are younger than the retention or the audit's progress
		updates := w.o.updatedRowList(t)
		return cleanup.RowFacts{
			Due:        cleanup.Met,
			Audited:    w.o.auditFact(func(a AuditProgress) bool { return !a.ReleasedThrough(t.Name).IsZero() }),
			NotUpdated: cleanup.MetIf(updates == nil || updates.Unlisted == 0),
		}
	}
	return cleanup.RowFacts{Due: cleanup.Met} // the comparison, or the statement, takes only due rows
}

// gateWait says why one goroutine deletes nothing at present. It is safe for concurrent use.
type gateWait struct {
	mu     sync.Mutex
	reason cleanup.Reason // empty if it does not wait
	since  time.Time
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

// addToStatus adds a long wait of due rows to a status.
func (w *gateWait) addToStatus(st *cleanup.Status) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.reason != "" && w.reason != cleanup.NotDue && time.Since(w.since) >= minReportedWait {
		st.WaitsFor, st.WaitingSince = w.reason, w.since.UTC()
	}
}
