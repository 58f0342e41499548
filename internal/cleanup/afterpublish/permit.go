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
	// surveyPoll is the first interval at which a batch asks again. Kafka usually responds within it.
	surveyPoll = 20 * time.Millisecond
	// longWait is the time from which the status shows a wait.
	longWait = 10 * time.Second
)

// decide does not block. It starts a survey of the topics if the rows need one. routed is when their topics were last
// known to exist, or zero.
func (o *Options) decide(e cleanup.Evidence, p *outbox.Policy, rows cleanup.Rows, routed time.Time) cleanup.Decision {
	if o.Topics == nil || rows.Due == cleanup.Unmet || !cleanup.NeedsSurvey(e, p) {
		rows.TopicsExist = cleanup.DoesNotApply
		return cleanup.Decide(e, p, rows, o.Process())
	}

	confirmed, lacks := o.Topics.Surveyed(routed)
	by := o.Process() // after the survey, which can open a possible loss
	by.Surveyed, rows.TopicsExist = cleanup.MetIf(confirmed), cleanup.MetIf(!lacks)
	return cleanup.Decide(e, p, rows, by)
}

// LossHolds reports whether a possible loss keeps rows from being deleted after their retention.
func (o *Options) LossHolds() bool {
	return o.Process().Losses.Hold(cleanup.Expired, &outbox.Policy{}, o.Audit != nil)
}

// audited returns the fact that the audit has passed some rows.
func (o *Options) audited(passed func(ReadBack) bool) cleanup.Fact {
	if o.Audit == nil {
		return cleanup.DoesNotApply
	}
	return cleanup.MetIf(passed(o.Audit))
}

// permit returns those of a batch's rows that may be deleted now, with the decision for them. The others are kept.
//
// It blocks while rows have to wait that would not be found again. Those from a scan of their table wait only for a
// survey, since their evidence would be outdated after anything longer. Its error is then a cleanup.ErrHeld.
func (w *writer) permit(ctx context.Context, t *Table, b *batch, rows []*row) ([]*row, cleanup.Decision, error) {
	queued := w.evidence == cleanup.Stored || w.evidence == cleanup.Acknowledged
	routed := w.compared
	defer w.wait.set("")

	for attempt := 1; ; attempt++ {
		var err error
		d := w.o.decide(w.evidence, &t.Policy, w.factsOf(t, b), routed)

		switch {
		case d.Verdict() == cleanup.Delete:
			return rows, d, nil
		case d.Reason() == cleanup.NoEvidence:
			return nil, d, nil
		case d.Reason() == cleanup.TopicAbsent && w.compared.IsZero():
			routed = time.Now()
			rows, err = w.withTopics(ctx, t, b, rows)
		case queued || d.Reason() == cleanup.Unsurveyed:
			w.wait.set(d.Reason())
			pause := lookAgainAfter(d.Reason(), attempt)
			w.waited += pause
			err = backoff.Sleep(ctx, pause)
		default:
			err = d.Err()
		}
		if err != nil {
			return nil, d, err
		}
	}
}

// factsOf returns what is known about the rows of a batch, apart from their topics.
func (w *writer) factsOf(t *Table, b *batch) cleanup.Rows {
	switch w.evidence {
	case cleanup.Stored:
		return b.released
	case cleanup.Expired: // the scan has left out the rows that are younger than the retention or the audit's progress
		updates := w.o.updatedIn(t)
		return cleanup.Rows{
			Due:        cleanup.Met,
			Audited:    w.o.audited(func(a ReadBack) bool { return !a.ReleasedThrough(t.Name).IsZero() }),
			NotUpdated: cleanup.MetIf(updates == nil || updates.Unlisted == 0),
		}
	}
	return cleanup.Rows{Due: cleanup.Met} // the comparison, or the statement, takes only due rows
}

// wait says why one goroutine deletes nothing at present. It is safe for concurrent use.
type wait struct {
	mu     sync.Mutex
	reason cleanup.Reason // empty if it does not wait
	since  time.Time
}

func (w *wait) set(reason cleanup.Reason) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if reason != w.reason {
		w.reason, w.since = reason, time.Now()
	}
}

func (w *wait) get() cleanup.Reason {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.reason
}

// describe adds a long wait of due rows to a status.
func (w *wait) describe(st *cleanup.Status) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.reason != "" && w.reason != cleanup.Young && time.Since(w.since) >= longWait {
		st.WaitsFor, st.WaitingSince = w.reason, w.since.UTC()
	}
}
