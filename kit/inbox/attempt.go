package inbox

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"outbox-relay/kit/internal/callback"
	"outbox-relay/kit/internal/delivery"
	"outbox-relay/kit/internal/sqlutil"
	"outbox-relay/kit/internal/txn"
	"outbox-relay/kit/outbox"
)

const (
	reportTimeout  = 5 * time.Second
	deleteTimeout  = 5 * time.Second  // for the dead letters that one message has made obsolete
	reportInterval = 10 * time.Second // between the reports on a message that is retried in place
)

// attempted is the result of one attempt at a message.
type attempted struct {
	outcome  Outcome
	err      error // classified
	requests delivery.Requests
	obsolete []int64 // the ids of the dead letters that the message settles
	discard  discard // of a Duplicate
}

// attemptOnce is attempt for a message that is not retried in place.
func (c *Consumer) attemptOnce(ctx context.Context, m *Message) (Outcome, error) {
	a := c.attempt(ctx, c.config.DB, m)
	c.report(ctx, m, a)
	return a.outcome, a.err
}

// attempt applies m, and serves all of the handler's requests but the report.
func (c *Consumer) attempt(ctx context.Context, db txn.Beginner, m *Message) attempted {
	defer txn.Watch(c.config.DB, c.config.Timeout, func() *slog.Logger { return c.logFor(m) })()

	ctx = outbox.WithTrace(ctx, m.Header)
	a := c.apply(ctx, db, m)
	if prerequisite := a.requests.Prerequisite; prerequisite != nil {
		err := c.commit(ctx, prerequisite)
		switch {
		case a.err == nil: // the application has ignored the handler's error
		case err != nil:
			a.err = Transient(err)
		default:
			a = c.apply(ctx, db, m)
		}
	}
	if a.err == nil {
		c.deleteObsolete(ctx, m, a.obsolete)
	}
	if a.err == nil || ctx.Err() == nil { // a shutdown or a rebalance is no failure
		c.observe(m, a.outcome, a.err)
	}
	return a
}

func (c *Consumer) commit(ctx context.Context, work delivery.Work) error {
	return txn.Runner{}.Run(ctx, c.config.DB, txn.Work{Do: func(tx *sql.Tx) error { return work(ctx, tx) }})
}

// report passes a failure on, if the handler has asked for that.
func (c *Consumer) report(ctx context.Context, m *Message, a attempted) {
	if a.err == nil || a.requests.Report == nil || ctx.Err() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(outbox.WithTrace(ctx, m.Header), reportTimeout)
	defer cancel()
	err := c.commit(ctx, func(ctx context.Context, tx *sql.Tx) error {
		return callback.Call("inbox: the report", func() error { return a.requests.Report(ctx, tx, a.err) })
	})
	if err != nil {
		c.logFor(m).Warn("cannot report the error to the saga", "error", err)
	}
}

// retryLimit decides how long a message is retried in place.
type retryLimit struct{ attempts, used int }

// exhaustedBy counts a failure, and reports whether to set the message aside.
//
// A message that its sender repeats gets a tenth of the time until then, because those after it have deadlines too.
// That time includes its wait in Kafka, so failing messages that queue up share it.
func (l *retryLimit) exhaustedBy(cause error, age, resentAfter time.Duration) bool {
	class := classOf(cause)
	if class != transient {
		l.used++
	}

	switch {
	case class == permanent:
		return true
	case class == disconnected && l.used == 1: // it may be a failover that is already over
		return false
	case class == transient && sqlutil.IsOutage(cause): // the next message would fail too
		return resentAfter > 0 && age > resentAfter
	case resentAfter > 0 && age > resentAfter/10:
		return true
	default:
		return class != transient && l.used >= l.attempts
	}
}

// reportLimit spaces out the reports on a message that is retried in place.
type reportLimit struct {
	last time.Time
	text string
}

// allows reports whether to pass this error on now. That of the final attempt goes out unless it just has.
func (l *reportLimit) allows(cause error, final bool) bool {
	if time.Since(l.last) < reportInterval && (!final || cause.Error() == l.text) {
		return false
	}
	l.last, l.text = time.Now(), cause.Error()
	return true
}

// subjectDigest takes the place of digest for a message whose handler has named its subject.
func subjectDigest(subject string) string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte("subject "+subject)))
}

// findObsolete returns the ids of the dead letters with these subjects. It takes no locks: deleting rows that do not
// exist would lock the gaps in which other partitions store theirs.
func (c *Consumer) findObsolete(ctx context.Context, tx *sql.Tx, subjects []string) (ids []int64, err error) {
	if len(subjects) == 0 {
		return nil, nil
	}
	var digests []string
	for _, subject := range subjects {
		digests = append(digests, "X'"+subjectDigest(subject)+"'")
	}
	err = sqlutil.Each(ctx, tx, func(row *sql.Rows) error {
		var id int64
		err := row.Scan(&id)
		ids = append(ids, id)
		return err
	}, fmt.Sprintf("SELECT id FROM inbox_dead_letters WHERE consumer = X'%x' AND digest IN (%s)",
		c.config.Name, strings.Join(digests, ", ")))
	if sqlutil.IsUnavailable(err) {
		return nil, nil
	}
	return ids, err
}

// deleteObsolete only logs an error, because Redrive resolves such dead letters too. A shutdown or a rebalance does not
// interrupt it: m is already committed, so its next delivery would be a duplicate, which deletes nothing.
func (c *Consumer) deleteObsolete(ctx context.Context, m *Message, ids []int64) {
	if len(ids) == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), deleteTimeout)
	defer cancel()
	for _, id := range ids {
		if _, err := txn.Exec(ctx, c.config.DB, "DELETE FROM inbox_dead_letters WHERE id = ?", id); err != nil {
			c.logFor(m).Warn("cannot delete an obsolete dead letter", "error", err)
		}
	}
}
