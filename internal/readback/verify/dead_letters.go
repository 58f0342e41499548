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

// maxPoisonRows bounds the dead letters and the deleted rows that a run remembers by their ids.
const maxPoisonRows = 100_000

// rowName is a row's table, in lower case, and its id.
type rowName struct{ table, id string }

func newRowName(table, id string) rowName { return rowName{strings.ToLower(table), id} }

// deadLetterInfo is the newest dead letter of a bad row.
type deadLetterInfo struct {
	state  deadletter.State
	reason string
	at     recordLocation
	millis int64
}

// poisonRowIndex remembers the rows that the relay could not publish, with their dead letters and corrections. The joins
// cannot connect those by content, since a correction changes it.
type poisonRowIndex struct {
	*runParams
	caveats *caveats
	tables  *tableSet
	topics  *topicSet

	deadLetters       map[rowName]deadLetterInfo
	indexedLocations  map[recordLocation]bool // those that are in letters, or were
	deadLettersHidden bool                    // by an open transaction

	idsInFlight     map[uint64]bool     // see rememberIDInFlight
	insertPositions map[int64]string    // see rememberInsertPosition
	corrections     map[int64]*Location // by seq; nil for a row that was sought in vain
	searchTopics    func(context.Context, topicSearch, func(*sarama.ConsumerMessage)) error
}

func newPoisonRowIndex(q *runParams, c *caveats, tables *tableSet, topics *topicSet) *poisonRowIndex {
	return &poisonRowIndex{
		runParams: q, caveats: c, tables: tables, topics: topics, searchTopics: q.readRuleTopics,
		deadLetters: map[rowName]deadLetterInfo{}, indexedLocations: map[recordLocation]bool{},
		idsInFlight: map[uint64]bool{}, insertPositions: map[int64]string{}, corrections: map[int64]*Location{},
	}
}

// loadDeadLetterStates reads the states of a topic's dead letters. It must precede the offsets of the other topics, so that the
// record of each ended one is read. If that fails they all wait, and so they do for the audit unless a loss is open.
func (r *poisonRowIndex) loadDeadLetterStates(ctx context.Context, t *topic) {
	t.deadLetterStates, _ = deadletter.NewProgress(deadletter.Options{Relay: r.Relay, Topic: t.name}, nil)
	needed := r.window == nil || len(r.losses) > 0
	if !needed || t.Partitions == 0 || r.DeadLetterProgress == nil {
		return
	}

	progress, err := r.DeadLetterProgress(ctx, t.name)
	if err != nil {
		r.caveats.addNote("rows that were redriven from %s are reported as dead-lettered if their records are lost: %v",
			t.name, err)
		return
	}
	t.deadLetterStates = progress
}

// addDeadLetter returns the entry of a message in a dead-letter topic if it excuses its row, and otherwise nil.
func (r *poisonRowIndex) addDeadLetter(rec *router.Record, at recordLocation) *deadletter.Entry {
	d := r.topics.list[at.topic].deadLetterStates.Classify(kafka.Letter{Partition: at.partition, Offset: at.offset, Record: rec})
	if d == nil {
		return nil
	}

	byID := r.window == nil && r.leftovers == nil && d.ID != "" && len(r.indexedLocations) < maxPoisonRows
	wasOnlyParked := d.IsParked() && d.State == deadletter.Redriven
	if name := newRowName(d.Table, d.ID); byID && !wasOnlyParked && rec.TimestampMillis >= r.deadLetters[name].millis {
		r.deadLetters[name] = deadLetterInfo{d.State, d.Reason, at, rec.TimestampMillis}
		r.indexedLocations[at] = true
	}

	if !r.stateExplainsAbsence(d.State) {
		return nil
	}
	return d
}

// stateExplainsAbsence is deadletter.State.ExcusesRow, with the two exceptions of a comparison.
func (r *poisonRowIndex) stateExplainsAbsence(s deadletter.State) bool {
	switch {
	case s == deadletter.Repaired: // the audit compares the INSERT, which Kafka need not have
		return r.window != nil
	case r.selectsByID && r.request.Strict: // the operator wants these rows after all
		return s.IsPending()
	}
	return s.ExplainsMissingRow()
}

// findDeadLetterByID returns the dead letter of a row that was corrected and not published yet. The joins miss that one if the
// row has another topic now, or its rule has no id. A row that is newer than the dead letter has only reused its id.
func (r *poisonRowIndex) findDeadLetterByID(e *entry, status Status) (deadLetterInfo, bool) {
	absent := status == Missing || status == Skipped || status == Unknown
	if !absent || r.request.Strict || len(r.deadLetters) == 0 {
		return deadLetterInfo{}, false
	}

	l, found := r.deadLetters[r.tables.rowNameOf(e)]
	written := cmp.Or(e.commitMillis, e.writtenMillis)
	older := written > 0 && written <= l.millis+roundingMillis
	return l, found && older && l.state.ExplainsMissingRow()
}

// belongsToOtherRow reports whether a dead letter that a join offers to a row is known to be another's. Without an id in
// the record, one that has lost its value fits every row of its key.
func (r *poisonRowIndex) belongsToOtherRow(offered, row *entry) bool {
	if row.ids.has(hasID) || offered.kind != kindDeadLetter || !r.indexedLocations[offered.at] {
		return false
	}
	own, found := r.deadLetters[r.tables.rowNameOf(row)]
	return !found || !r.stateExplainsAbsence(own.state)
}

func deadLetterDetail(reason string) string {
	return reason + `; see "outbox-relay dead-letter list --all"`
}

// rememberInsertPosition remembers the position of an INSERT that an operator may have let the relay pass, by its seq.
func (r *poisonRowIndex) rememberInsertPosition(row *outboxread.Row, e *entry) {
	mayBeSkipped := e.routing.has(isPoison) || e.history.has(wasSkippedByOperator)
	if mayBeSkipped && r.window == nil && len(r.insertPositions) < maxPoisonRows {
		r.insertPositions[e.seq] = fmt.Sprintf("%s#%d", row.Position, row.Number)
	}
}

// rememberIDInFlight remembers the id of an INSERT that the relay has yet to pass. If the row was corrected, the joins may not
// connect the two, and a repair would publish it ahead of the earlier rows of its key.
func (r *poisonRowIndex) rememberIDInFlight(row *outboxread.Row) {
	if r.request.Strict || r.leftovers != nil || len(r.idsInFlight) == maxPoisonRows {
		return
	}
	if table, read := r.tables.index[router.TableName(r.Rows.TableOf(row)).String()]; read && len(row.ID) > 0 {
		r.idsInFlight[rowHash(table, row.ID)] = true
	}
}
