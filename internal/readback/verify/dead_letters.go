package verify

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/IBM/sarama"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// The joins match a row with its dead letter or its INSERT by their hashes. That fails for a poison row that the
// operator has corrected, because the row no longer equals either of them. The row would look missing, and a repair
// could publish it out of order. So the poisonRowIndex also remembers dead letters and INSERTs by table and id. It is
// filled while the binlog and Kafka are read, and the joiner consults it for rows without a record.

// maxPoisonRows limits the size of each in-memory collection of dead letters, INSERTs or deleted poison rows. A full
// collection in this file ignores further items, so only the joins can match those.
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

	idsInFlight     map[uint64]bool  // the rowHash of each INSERT that the relay has not reached yet
	insertPositions map[int64]string // see rememberInsertPosition
	// corrections has an element for each deleted poison row that was searched for. The element is the location of the
	// corrected row's record, or nil if the search has found none.
	corrections map[int64]*Location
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
// (Partitions is 0), or in the audit while no open possible loss overlaps its rows (r.losses). If they cannot be read,
// the report gets a note, because a redriven row whose record is lost then looks dead-lettered instead of missing.
func (r *poisonRowIndex) loadDeadLetterStates(ctx context.Context, t *topic) {
	// Start with no stored states, so that every dead letter is pending. NewProgress cannot fail for nil.
	t.deadLetterStates, _ = deadletter.NewProgress(deadletter.Options{Relay: r.Relay, Topic: t.name}, nil)
	needed := r.audit == nil || len(r.losses) > 0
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

// addDeadLetter takes a message from a dead-letter topic, and has two independent effects. It indexes the dead letter
// by its row's table and id, in any state. It also returns the parsed dead letter if that explains why its row has no
// record. The caller passes only such a dead letter to the joins, and drops the message if the result is nil.
func (r *poisonRowIndex) addDeadLetter(rec *router.Record, at recordLocation) *deadletter.Entry {
	// Classify parses the message and looks up its state. It returns nil unless the message is this relay's dead letter.
	d := r.topics.list[at.topic].deadLetterStates.Classify(
		publisher.Letter{Partition: at.partition, Offset: at.offset, Record: rec})
	if d == nil {
		return nil
	}

	// The audit compares rows as they were inserted, so it does not look for corrected rows and needs no index. The search
	// for leftover rows builds no index either.
	byID := r.audit == nil && r.leftovers == nil && d.ID != "" && len(r.indexedLocations) < maxPoisonRows
	// A parked row was not poison, so it needed no correction. After a redrive, the joins find its record.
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
		return r.audit != nil
	case r.selectsByID && r.request.Strict:
		// The operator has named these rows to have them published, even if they were discarded before.
		return s.IsPending()
	}
	return s.ExplainsMissingRow()
}

// findDeadLetterByID returns the dead letter that explains why row e has no record, and reports whether there is one.
// status is the row's preliminary status from the joins.
//
// The method is for a row that was corrected but not published yet. The joins miss that row's dead letter if the row's
// topic has changed, or if its rule has no id header.
func (r *poisonRowIndex) findDeadLetterByID(e *entry, status Status) (deadLetterInfo, bool) {
	absent := status == Missing || status == Skipped || status == Unknown
	// A strict request does not accept a dead letter that has only the row's id: the corrected row is to be published.
	if !absent || r.request.Strict || len(r.deadLetters) == 0 {
		return deadLetterInfo{}, false
	}

	l, found := r.deadLetters[r.tables.rowNameOf(e)]
	// A row that was written after the dead letter is another row, which has reused the id. A row of unknown age is not
	// accepted either. roundingMillis allows for a time column without fractional seconds.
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

// rememberInsertPosition stores the position of an INSERT that is poison or was skipped, in the format of a record's
// position header. If a permit let the relay publish the corrected row instead, that record has this position.
// findRowByPosition can then recognize the record, even if the row has been deleted since.
func (r *poisonRowIndex) rememberInsertPosition(row *outboxread.Row, e *entry) {
	mayBeSkipped := e.routing.has(isPoison) || e.history.has(wasSkippedByOperator)
	if mayBeSkipped && r.audit == nil && len(r.insertPositions) < maxPoisonRows {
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

	// Only a row of a table that this comparison reads can be looked up later, and only if the row has an id.
	if table, read := r.tables.index[router.TableName(r.Rows.TableOf(row)).String()]; read && len(row.ID) > 0 {
		r.idsInFlight[rowHash(table, row.ID)] = true
	}
}
