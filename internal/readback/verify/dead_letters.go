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

// A comparison reduces each row, record and dead letter to an entry, which holds hashes of its id and content. The
// joiner then matches entries with equal hashes, in steps called joins. That fails for a poison row that the operator
// has corrected, because the row no longer equals its dead letter or its INSERT. The row would look missing, and a
// repair could publish it out of order. So the poisonRowIndex also remembers dead letters and INSERTs by table and id.
// It is filled while the binlog and Kafka are read, and the joiner consults it for rows without a record.
//
// A dead letter is Pending until its own record is published (Redriven), its row is published from the table
// (Repaired), or the operator discards it (Discarded). ExplainsMissingRow is true for Pending and Discarded.
//
// The embedded runParams say what kind of comparison this is:
//   - window is set only in the audit, and leftovers only in the search for leftover rows. Neither of the two indexes
//     dead letters by id.
//   - request.Strict asks for absent rows to be reported as missing, so that a repair publishes them.
//   - selectsByID is set if the request lists the ids of its rows.

// maxPoisonRows limits the size of each in-memory collection of dead letters, INSERTs or deleted poison rows.
const maxPoisonRows = 100_000

// rowName identifies a row by its table, in lower case, and its id.
type rowName struct{ table, id string }

func newRowName(table, id string) rowName { return rowName{strings.ToLower(table), id} }

// deadLetterInfo describes the newest dead letter of a row.
type deadLetterInfo struct {
	state  deadletter.State
	reason string
	at     recordLocation
	millis int64 // the dead letter's timestamp
}

// poisonRowIndex remembers the rows that the relay could not publish, with their dead letters and the records of their
// corrected versions. The maps with int64 keys are indexed by entry.seq, the number of a row in the comparison.
type poisonRowIndex struct {
	*runParams
	caveats *caveats
	tables  *tableSet
	topics  *topicSet

	deadLetters       map[rowName]deadLetterInfo
	indexedLocations  map[recordLocation]bool // the locations of all dead letters that were ever put into deadLetters
	deadLettersHidden bool                    // an open Kafka transaction kept a dead-letter topic from being read

	idsInFlight     map[uint64]bool     // the rowHash of each INSERT that the relay has not reached yet
	insertPositions map[int64]string    // see rememberInsertPosition
	corrections     map[int64]*Location // the record of a corrected row; nil if a search has found none
	// searchTopics reads the topics that match the rules. Tests replace it.
	searchTopics func(context.Context, topicSearch, func(*sarama.ConsumerMessage)) error
}

func newPoisonRowIndex(q *runParams, c *caveats, tables *tableSet, topics *topicSet) *poisonRowIndex {
	return &poisonRowIndex{
		runParams: q, caveats: c, tables: tables, topics: topics, searchTopics: q.readRuleTopics,
		deadLetters: map[rowName]deadLetterInfo{}, indexedLocations: map[recordLocation]bool{},
		idsInFlight: map[uint64]bool{}, insertPositions: map[int64]string{}, corrections: map[int64]*Location{},
	}
}

// loadDeadLetterStates reads which dead letters of topic t are pending, redriven, repaired or discarded. It must be
// called before the end offsets of the other topics are fetched. Otherwise a dead letter could be seen as redriven
// while its new record lies beyond the offsets that are read.
//
// All dead letters count as pending unless their states are read. The states are not read if the topic does not exist
// (Partitions is 0), or in the audit while no possible loss is open. A failure to read them only adds a note to the
// report.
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

// addDeadLetter takes a message from a dead-letter topic, and indexes it by its row's table and id. It returns the
// parsed dead letter if that explains why its row has no record, and otherwise nil.
func (r *poisonRowIndex) addDeadLetter(rec *router.Record, at recordLocation) *deadletter.Entry {
	// Classify parses the message and looks up its state. It returns nil unless the message is this relay's dead letter.
	d := r.topics.list[at.topic].deadLetterStates.Classify(
		kafka.Letter{Partition: at.partition, Offset: at.offset, Record: rec})
	if d == nil {
		return nil
	}

	byID := r.window == nil && r.leftovers == nil && d.ID != "" && len(r.indexedLocations) < maxPoisonRows
	// A parked row was not poison itself. After a redrive its record equals the row, so the joins find that record.
	wasOnlyParked := d.IsParked() && d.State == deadletter.Redriven
	// If a row has several dead letters, the newest is kept.
	if name := newRowName(d.Table, d.ID); byID && !wasOnlyParked && rec.TimestampMillis >= r.deadLetters[name].millis {
		r.deadLetters[name] = deadLetterInfo{d.State, d.Reason, at, rec.TimestampMillis}
		r.indexedLocations[at] = true
	}

	if !r.stateExplainsAbsence(d.State) {
		return nil
	}
	return d
}

// stateExplainsAbsence reports whether a dead letter in state s is a valid reason for its row to have no record.
// Normally that is so for a pending or discarded dead letter.
func (r *poisonRowIndex) stateExplainsAbsence(s deadletter.State) bool {
	switch {
	case s == deadletter.Repaired:
		// A corrected version was published. The audit compares the original INSERT, which Kafka need not have.
		return r.window != nil
	case r.selectsByID && r.request.Strict:
		// The operator has named these rows to have them published, even if they were discarded before.
		return s.IsPending()
	}
	return s.ExplainsMissingRow()
}

// findDeadLetterByID returns the dead letter that explains why row e has no record, and whether there is one. It is for
// a row that was corrected but not published yet. The joins miss that row's dead letter if the row's topic has changed,
// or if its rule has no id header.
func (r *poisonRowIndex) findDeadLetterByID(e *entry, status Status) (deadLetterInfo, bool) {
	absent := status == Missing || status == Skipped || status == Unknown
	// A strict request does not accept a dead letter that has only the row's id: the corrected row is to be published.
	if !absent || r.request.Strict || len(r.deadLetters) == 0 {
		return deadLetterInfo{}, false
	}

	l, found := r.deadLetters[r.tables.rowNameOf(e)]
	// A row that was written after the dead letter is another row, which has reused the id.
	written := cmp.Or(e.commitMillis, e.writtenMillis)
	older := written > 0 && written <= l.millis+roundingMillis
	return l, found && older && l.state.ExplainsMissingRow()
}

// belongsToOtherRow reports whether a dead letter that a join has matched with a row is known to be another row's. This
// matters if records have no id header: a dead letter that was too large to keep its value then matches every row with
// its key. The dead letter's own headers name its row, so the index can tell those rows apart.
//
// offered is the dead letter that the join has found. If the result is false, the joiner may report row as
// dead-lettered. If it is true, the joiner goes on as if there were no dead letter.
func (r *poisonRowIndex) belongsToOtherRow(offered, row *entry) bool {
	// The match stands if it was made by id, if the join has no dead letter to offer, or if that one is not in the index.
	if row.ids.has(hasID) || offered.kind != kindDeadLetter || !r.indexedLocations[offered.at] {
		return false
	}

	// The offered dead letter is indexed under its own row. It is another row's if the index has none that explains this
	// row.
	own, found := r.deadLetters[r.tables.rowNameOf(row)]
	return !found || !r.stateExplainsAbsence(own.state)
}

func deadLetterDetail(reason string) string {
	return reason + `; see "outbox-relay dead-letter list --all"`
}

// rememberInsertPosition stores the position of an INSERT that is poison or was skipped. If a permit let the relay
// publish the corrected row instead, that record has this position; see findRowByPosition.
func (r *poisonRowIndex) rememberInsertPosition(row *outboxread.Row, e *entry) {
	mayBeSkipped := e.routing.has(isPoison) || e.history.has(wasSkippedByOperator)
	if mayBeSkipped && r.window == nil && len(r.insertPositions) < maxPoisonRows {
		r.insertPositions[e.seq] = fmt.Sprintf("%s#%d", row.Position, row.Number)
	}
}

// rememberIDInFlight stores the table and id of an INSERT that the relay has not reached yet. If the row was corrected
// since, the joins may not match it with its INSERT. The row would then look missing, and a repair would publish it
// ahead of the earlier rows of its key.
func (r *poisonRowIndex) rememberIDInFlight(row *outboxread.Row) {
	if r.request.Strict || r.leftovers != nil || len(r.idsInFlight) == maxPoisonRows {
		return
	}

	if table, read := r.tables.index[router.TableName(r.Rows.TableOf(row)).String()]; read && len(row.ID) > 0 {
		r.idsInFlight[rowHash(table, row.ID)] = true
	}
}
