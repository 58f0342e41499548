package verify

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// With action: delete, the relay deletes each row after publishing it. A row that is still in its table long afterwards
// is a leftover row. Its age does not prove that it was published, so the sweeper, fix and redrive first call
// CompareLeftovers, which looks for each row's record in Kafka. They then call Report.DeleteDelivered
// (leftovers_delete.go) to delete the rows that were found, and Report.Remaining to describe the other rows.
//
// The joiner collects those results in the methods below. For a row that has a record, it calls setLeftoverMatch. If
// the row has equal records, it calls dateByNewestRecord before that. Once the status of a row is final, it calls
// collectLeftover. The rule for which rows may be deleted is in leftovers_decide.go.

// LeftoverRequest selects the leftover rows that CompareLeftovers compares. A caller can work through a large table in
// several calls, or rounds. The embedded LeftoverRound (leftovers_round.go) limits a call to one round's rows, and
// RoundResult tells the caller where to continue. The zero LeftoverRound compares all rows.
type LeftoverRequest struct {
	LeftoverRound

	Table router.TableName // the zero value selects all tables with action: delete
	// Before selects the rows that were written before this time. Those rows are "due" to be deleted. In a table with a
	// delayed delete, a row must also be older than the delay.
	Before time.Time
	// TimeSkew is the Report.TimeSkew of an earlier comparison. A row is read only if its time column is at least this
	// much earlier than Before, which avoids comparing rows that merely look due.
	TimeSkew time.Duration
	// KeepsRowsBeforeStart prevents the deletion of rows that were written before the relay's first start, unless the
	// relay's snapshot has published them.
	KeepsRowsBeforeStart bool
}

// RemainingRows describes the pending rows that are due, but that DeleteDelivered does not delete.
type RemainingRows struct {
	Count   int64     // the rows that are reported as a problem
	Oldest  time.Time // when the oldest of those rows was written; zero if no row has a time
	Example string    // one row and the reason why it remains, such as "id 17 (missing)"
	// DeleteSQL is a statement with which an operator can delete the counted rows. It is empty if there are more than
	// maxDeleteSQLIDs rows, or if LeftoverRequest.Table is not set.
	DeleteSQL string
	// AbsentTopic is the topic of one of the counted rows, if that topic was not found in Kafka.
	AbsentTopic string
	// Discarded counts the rows that the relay left unpublished on purpose. AlreadySent counts the rows in which a column
	// suggests that another publisher has sent them. Neither kind is a problem, or is included in Count.
	Discarded, AlreadySent int64
	// MayHaveMore is set if the comparison has read maxRepairRows rows, so there may be further leftover rows. Reaching a
	// lower LeftoverRound.Limit does not set it; RoundResult.NextKey shows that.
	MayHaveMore bool

	ids []string // the ids of the first maxDeleteSQLIDs rows
}

// maxDeleteSQLIDs limits the number of ids in RemainingRows.DeleteSQL, because the status shows that statement.
const maxDeleteSQLIDs = 20

// leftoverRun is the extra state that a comparison has when CompareLeftovers starts it.
type leftoverRun struct {
	LeftoverRequest

	// skippedRows are the rows that the checkpoint lists as skipped. They are not compared, because they must stay in
	// their tables until the problem that lists them is resolved.
	skippedRows *outboxread.IDSelection

	columns []event.Column  // the columns of the first row that was read, for building DeleteSQL
	nextKey json.RawMessage // see RoundResult.NextKey
}

// leftoverResults is the part of a Report that only CompareLeftovers fills in.
type leftoverResults struct {
	deletable         hashMultiset // a hash of the table, id and content of each row that may be deleted
	remainingHashes   []uint64     // the same kind of hash for each row that remaining counts
	discardsRemaining bool         // GiveUp has added the remaining rows to deletable
	remaining         RemainingRows
	timeSkew          time.Duration // see Report.TimeSkew

	nextKey      json.RawMessage // see RoundResult.NextKey
	keptIDHashes []uint64        // see RoundResult.KeptIDHashes
}

// CompareLeftovers compares the selected leftover rows with Kafka. It uses little memory, because it may run inside the
// relay, and it reads at most 2,000,000 rows of each table. While a possible loss is open, it returns
// cleanup.ErrBlocked. The caller must close the report.
func (v *Verifier) CompareLeftovers(ctx context.Context, l LeftoverRequest) (*Report, error) {
	c, err := v.Checkpoint(ctx)
	switch {
	case err != nil:
		return nil, fmt.Errorf("reading the relay's checkpoint: %w", err)
	case cleanup.OpenLosses(c.Losses).Any(): // the gate would not allow any DELETE, so comparing is pointless
		return nil, cleanup.ErrBlocked
	}

	// c.Skipped has the row lists of skipped rows. Only a list that has ids can exclude rows from the comparison.
	var skipped []loss.Rows
	for _, n := range c.Skipped {
		if len(n.IDs) > 0 {
			skipped = append(skipped, n.Rows())
		}
	}

	own := &leftoverRun{LeftoverRequest: l, skippedRows: outboxread.NewIDSelection(skipped...)}
	// compareNormalizing may repeat the comparison with normalized JSON, so it takes a function that sets up each run.
	return compareNormalizing(ctx, func() *run {
		r := v.newRun(Request{Table: l.Table, From: FromTable, StopsAtFirstRecord: true})
		r.leftovers, r.store.entries = own, r.newSmallSorter()
		maps.Copy(r.planner.hints, l.Hints)
		return r
	})
}

// setLeftoverMatch stores in e, a delivered row, how closely its record matches. whole is false if the two could be
// compared only in part. The method does nothing outside CompareLeftovers.
func (j *joiner) setLeftoverMatch(e, record *entry, whole bool) {
	if j.leftovers == nil {
		return
	}

	e.match = newRecordMatch(e, record, whole, j.tables.list[e.table].dueBeforeMillis)

	// If the record shows that the row is not due, the row's own time was too early. Remember the largest difference.
	if results := &j.report.leftovers; e.match.isTooRecent && e.writtenMillis > 0 {
		results.timeSkew = max(results.timeSkew, time.Duration(record.kafkaMillis-e.writtenMillis)*time.Millisecond)
	}
}

// dateByNewestRecord decides whether a row without a time is due, given millis, the timestamp of its newest equal
// record. The oldest record would not do, because after a TRUNCATE it may belong to an earlier row with the same id.
// The method does nothing outside CompareLeftovers.
func (j *joiner) dateByNewestRecord(e *entry, millis int64) {
	if j.leftovers != nil && e.writtenMillis == 0 {
		e.match.isTooRecent = millis >= j.tables.list[e.table].dueBeforeMillis
	}
}

// collectLeftover decides what happens to a leftover row whose final status is known, and adds the row to the results.
//
// A row that has reached Kafka may be deleted. Its hash includes its content, so that DeleteDelivered, which reads the
// rows again, does not take a changed row for it. Three other actions keep the row and count it in RemainingRows. The
// last action, actionKeep, has no case below: a row that is too recent, in flight or marked as failed is not counted.
func (j *joiner) collectLeftover(e *entry, status Status) {
	results, p := &j.report.leftovers, j.leftoverFactsOf(e, status)
	hash := combineHashes(rowHash(e.table, e.id), e.content)

	j.rememberIfKept(e, p)
	switch p.decide(j.leftovers.KeepsRowsBeforeStart) {
	case actionDelete:
		results.deletable.add(hash)
	case actionKeepDiscarded:
		results.remaining.Discarded++
	case actionKeepSent:
		results.remaining.AlreadySent++
	case actionReport:
		results.remainingHashes = append(results.remainingHashes, hash)
		t := j.topics.list[e.topic]
		results.remaining.add(e, p.reportReason(t))
		if t.isAbsent() {
			results.remaining.AbsentTopic = t.name
		}
	}
}

// add counts the row e, which remains for the reason why. The oldest row serves as the example.
func (l *RemainingRows) add(e *entry, why string) {
	l.Count++
	if len(l.ids) < maxDeleteSQLIDs {
		l.ids = append(l.ids, string(e.id))
	}

	written := time.UnixMilli(e.writtenMillis)
	older := e.writtenMillis > 0 && (l.Oldest.IsZero() || written.Before(l.Oldest))
	if older {
		l.Oldest = written
	}
	if older || l.Example == "" {
		l.Example = fmt.Sprintf("id %.64s (%s)", e.id, why)
	}
}

// Remaining describes the rows of CompareLeftovers that DeleteDelivered does not delete.
func (r *Report) Remaining() RemainingRows {
	remaining, request := r.leftovers.remaining, r.run.leftovers
	// Skipped rows are not compared, but they are read, so they count towards the limit.
	remaining.MayHaveMore = r.run.store.rowCount+request.skippedRows.Count() >= maxRepairRows

	// The statement needs a single table and the ids of all counted rows.
	if request.Table != (router.TableName{}) && remaining.Count == int64(len(remaining.ids)) {
		remaining.DeleteSQL = outboxread.DeleteStatement(catalog.TableName(request.Table), request.columns, remaining.ids)
	}
	return remaining
}

// GiveUp discards the rows that Remaining counts: DeleteDelivered then deletes them too, although they may be missing
// from Kafka. Call it only on an operator's instruction.
func (r *Report) GiveUp() {
	results := &r.leftovers
	results.deletable = hashMultiset{list: append(results.deletable.list, results.remainingHashes...)}
	results.remainingHashes, results.remaining, results.discardsRemaining = nil, RemainingRows{}, true
}

// TimeSkew returns how much older than their records some rows of CompareLeftovers look, for example because the
// application writes its time column in another zone. It considers only the rows that turned out not to be due.
func (r *Report) TimeSkew() time.Duration { return r.leftovers.timeSkew }

// DeletableCount returns how many rows DeleteDelivered would delete.
func (r *Report) DeletableCount() int64 { return int64(len(r.leftovers.deletable.list)) }
