package verify

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// This file compares the rows that stay behind under action: delete with Kafka. proof.go decides which may go.

// LeftoverRequest selects the rows of tables with action: delete that should be gone by now.
type LeftoverRequest struct {
	LeftoverRound

	Table router.TableName // zero for all
	// Before is the time before which they were written. A table's delay makes it earlier.
	Before time.Time
	// TimeSkew is the Report.Lead of an earlier comparison. Rows are read only if they look older by that much.
	TimeSkew time.Duration
	// KeepsRowsBeforeStart keeps the rows from before the relay's first start, unless its snapshot has published them.
	KeepsRowsBeforeStart bool
}

// RemainingRows describes the pending rows of a comparison that stay although they are due.
type RemainingRows struct {
	Count   int64
	Oldest  time.Time // zero if none has a time
	Example string    // such as "id 17 (missing)"
	// DeleteSQL is the SQL that deletes them. It is empty for many rows, and unless Leftovers.Table names one table.
	DeleteSQL string
	// AbsentTopic is that of one of them, if Kafka does not show it.
	AbsentTopic string
	// Discarded and Sent count the other rows that stay and look pending. They are no problem.
	Discarded, AlreadySent int64
	// MayHaveMore is set if the comparison has reached its limit, so that there may be further rows.
	MayHaveMore bool

	ids []string // the first maxDeleteSQLIDs
}

// maxDeleteSQLIDs bounds the ids of Left.Removal, which is shown in the status.
const maxDeleteSQLIDs = 20

// leftoverRun is the part of a run that CompareLeftovers adds.
type leftoverRun struct {
	LeftoverRequest

	skippedRows *outboxread.IDSelection // skipped rows, which their problem still needs

	columns []event.Column  // of the first row
	nextKey json.RawMessage // see Outcome
}

// leftoverResults is the part of a Report that CompareLeftovers adds.
type leftoverResults struct {
	deletable         hashMultiset
	remainingHashes   []uint64 // the rows of left, hashed like those of deletable
	discardsRemaining bool     // deletable includes them
	remaining         RemainingRows
	timeSkew          time.Duration

	nextKey      json.RawMessage // see Outcome
	keptIDHashes []uint64
}

// CompareLeftovers compares the selected rows with Kafka, in little memory. It takes at most 2,000,000 of each table.
// The caller closes the report. While a possible loss is open, the error is cleanup.ErrHeld.
func (v *Verifier) CompareLeftovers(ctx context.Context, l LeftoverRequest) (*Report, error) {
	c, err := v.Checkpoint(ctx)
	switch {
	case err != nil:
		return nil, fmt.Errorf("reading the relay's checkpoint: %w", err)
	case cleanup.OpenLosses(c.Losses).Any(): // the comparison would be in vain
		return nil, cleanup.ErrBlocked
	}
	var skipped []loss.Rows
	for _, n := range c.Skipped {
		if len(n.IDs) > 0 {
			skipped = append(skipped, n.Rows())
		}
	}
	own := &leftoverRun{LeftoverRequest: l, skippedRows: outboxread.NewIDSelection(skipped...)}
	return compareNormalizing(ctx, func() *run {
		r := v.newRun(Request{Selection: outboxread.Selection{Table: l.Table}, From: FromTable, StopsAtFirstRecord: true})
		r.leftovers, r.store.entries = own, r.newSmallSorter()
		maps.Copy(r.planner.hints, l.Hints)
		return r
	})
}

// setLeftoverMatch notes what its record shows about a delivered row. whole is false if they were compared only in part.
func (j *joiner) setLeftoverMatch(e, record *entry, whole bool) {
	if j.leftovers == nil {
		return
	}

	e.match = newRecordMatch(e, record, whole, j.tables.list[e.table].dueBeforeMillis)
	if results := &j.report.leftovers; e.match.isTooRecent && e.writtenMillis > 0 {
		results.timeSkew = max(results.timeSkew, time.Duration(record.millis-e.writtenMillis)*time.Millisecond)
	}
}

// dateByNewestRecord notes the time of a row's newest equal record. After a TRUNCATE, the first may be that of an earlier row.
func (j *joiner) dateByNewestRecord(e *entry, millis int64) {
	if j.leftovers != nil && e.writtenMillis == 0 {
		e.match.isTooRecent = millis >= j.tables.list[e.table].dueBeforeMillis
	}
}

// collectLeftover takes a row with its final status.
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

// Remaining returns the rows of CompareLeftovers that DeleteDelivered leaves.
func (r *Report) Remaining() RemainingRows {
	remaining, request := r.leftovers.remaining, r.run.leftovers
	remaining.MayHaveMore = r.run.store.rowCount+request.skippedRows.Count() >= maxRepairRows
	if request.Table != (router.TableName{}) && remaining.Count == int64(len(remaining.ids)) {
		remaining.DeleteSQL = outboxread.DeleteStatement(binlog.TableName(request.Table), request.columns, remaining.ids)
	}
	return remaining
}

// GiveUp makes DeleteDelivered delete the rows of Left too, although Kafka may lack them. An operator decides that.
func (r *Report) GiveUp() {
	results := &r.leftovers
	results.deletable = hashMultiset{list: append(results.deletable.list, results.remainingHashes...)}
	results.remainingHashes, results.remaining, results.discardsRemaining = nil, RemainingRows{}, true
}

// TimeSkew returns by how much the rows of CompareLeftovers that are not due yet look older than they are.
func (r *Report) TimeSkew() time.Duration { return r.leftovers.timeSkew }

// DeletableCount returns how many rows DeleteDelivered would delete.
func (r *Report) DeletableCount() int64 { return int64(len(r.leftovers.deletable.list)) }
