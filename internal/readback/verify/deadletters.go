package verify

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/IBM/sarama"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/relay/kafka"
	"outbox-relay/router"
)

// maxBadRows bounds the dead letters and the deleted rows that a run remembers by their ids.
const maxBadRows = 100_000

// rowName is a row's table, in lower case, and its id.
type rowName struct{ table, id string }

func nameOf(table, id string) rowName { return rowName{strings.ToLower(table), id} }

// letter is the newest dead letter of a bad row.
type letter struct {
	state  deadletter.State
	reason string
	at     location
	millis int64
}

// rejects remembers the rows that the relay could not publish, with their dead letters and corrections. The joins
// cannot connect those by content, since a correction changes it.
type rejects struct {
	*question
	caveats *caveats
	tables  *tableSet
	topics  *topicSet

	letters           map[rowName]letter
	naming            map[location]bool // those that are in letters, or were
	deadLettersHidden bool              // by an open transaction

	ahead        map[uint64]bool     // see noteAhead
	rejected     map[int64]string    // see noteRejected
	corrections  map[int64]*Location // by seq; nil for a row that was sought in vain
	searchTopics func(context.Context, topicSearch, func(*sarama.ConsumerMessage)) error
}

func newRejects(q *question, c *caveats, tables *tableSet, topics *topicSet) *rejects {
	return &rejects{
		question: q, caveats: c, tables: tables, topics: topics, searchTopics: q.readRuleTopics,
		letters: map[rowName]letter{}, naming: map[location]bool{},
		ahead: map[uint64]bool{}, rejected: map[int64]string{}, corrections: map[int64]*Location{},
	}
}

// loadProgress reads the states of a topic's dead letters. It must precede the offsets of the other topics, so that the
// record of each ended one is read. If that fails they all wait, and so they do for the audit unless a loss is open.
func (r *rejects) loadProgress(ctx context.Context, t *topic) {
	t.progress, _ = deadletter.NewProgress(deadletter.Options{Relay: r.Relay, Topic: t.name}, nil)
	needed := r.window == nil || len(r.losses) > 0
	if !needed || t.Partitions == 0 || r.DeadLetterProgress == nil {
		return
	}

	progress, err := r.DeadLetterProgress(ctx, t.name)
	if err != nil {
		r.caveats.note("rows that were redriven from %s are reported as dead-lettered if their records are lost: %v",
			t.name, err)
		return
	}
	t.progress = progress
}

// takeDeadLetter returns the entry of a message in a dead-letter topic if it excuses its row, and otherwise nil.
func (r *rejects) takeDeadLetter(rec *router.Record, at location) *deadletter.Entry {
	d := r.topics.list[at.topic].progress.Classify(kafka.Letter{Partition: at.partition, Offset: at.offset, Record: rec})
	if d == nil {
		return nil
	}

	byID := r.window == nil && r.leftovers == nil && d.ID != "" && len(r.naming) < maxBadRows
	sound := d.IsParked() && d.State == deadletter.Redriven
	if name := nameOf(d.Table, d.ID); byID && !sound && rec.TimestampMillis >= r.letters[name].millis {
		r.letters[name] = letter{d.State, d.Reason, at, rec.TimestampMillis}
		r.naming[at] = true
	}

	if !r.excuses(d.State) {
		return nil
	}
	return d
}

// excuses is deadletter.State.ExcusesRow, with the two exceptions of a comparison.
func (r *rejects) excuses(s deadletter.State) bool {
	switch {
	case s == deadletter.Repaired: // the audit compares the INSERT, which Kafka need not have
		return r.window != nil
	case r.named && r.request.Strict: // the operator wants these rows after all
		return s.IsPending()
	}
	return s.ExplainsMissingRow()
}

// excusedByID returns the dead letter of a row that was corrected and not published yet. The joins miss that one if the
// row has another topic now, or its rule has no id. A row that is newer than the dead letter has only reused its id.
func (r *rejects) excusedByID(e *entry, status Status) (letter, bool) {
	absent := status == Missing || status == Skipped || status == Unknown
	if !absent || r.request.Strict || len(r.letters) == 0 {
		return letter{}, false
	}

	l, found := r.letters[r.tables.nameOf(e)]
	written := cmp.Or(e.committed, e.written)
	older := written > 0 && written <= l.millis+timeRounding
	return l, found && older && l.state.ExplainsMissingRow()
}

// namesOtherRow reports whether a dead letter that a join offers to a row is known to be another's. Without an id in
// the record, one that has lost its value fits every row of its key.
func (r *rejects) namesOtherRow(offered, row *entry) bool {
	if row.ids.has(hasID) || offered.kind != kindDeadLetter || !r.naming[offered.at] {
		return false
	}
	own, found := r.letters[r.tables.nameOf(row)]
	return !found || !r.excuses(own.state)
}

func deadLetterDetail(reason string) string {
	return reason + `; see "outbox-relay dead-letter list --all"`
}

// noteRejected remembers the position of an INSERT that an operator may have let the relay pass, by its seq.
func (r *rejects) noteRejected(row *outboxread.Row, e *entry) {
	passed := e.shape.has(poison) || e.history.has(skippedByHand)
	if passed && r.window == nil && len(r.rejected) < maxBadRows {
		r.rejected[e.seq] = fmt.Sprintf("%s#%d", row.Position, row.Number)
	}
}

// noteAhead remembers the id of an INSERT that the relay has yet to pass. If the row was corrected, the joins may not
// connect the two, and a repair would publish it ahead of the earlier rows of its key.
func (r *rejects) noteAhead(row *outboxread.Row) {
	if r.request.Strict || r.leftovers != nil || len(r.ahead) == maxBadRows {
		return
	}
	if table, read := r.tables.index[router.TableName(r.Rows.TableOf(row)).String()]; read && len(row.ID) > 0 {
		r.ahead[rowHash(table, row.ID)] = true
	}
}
