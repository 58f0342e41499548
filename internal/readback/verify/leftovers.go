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

// Leftovers selects the rows of tables with action: delete that should be gone by now.
type Leftovers struct {
	Round

	Table router.TableName // zero for all
	// Before is the time before which they were written. A table's delay makes it earlier.
	Before time.Time
	// Lead is the Report.Lead of an earlier comparison. Rows are read only if they look older by that much.
	Lead time.Duration
	// OnlyOwn keeps the rows from before the relay's first start, unless its snapshot has published them.
	OnlyOwn bool
}

// Left describes the pending rows of a comparison that stay although they are due.
type Left struct {
	Rows   int64
	Oldest time.Time // zero if none has a time
	First  string    // such as "id 17 (missing)"
	// Removal is the SQL that deletes them. It is empty for many rows, and unless Leftovers.Table names one table.
	Removal string
	// AbsentTopic is that of one of them, if Kafka does not show it.
	AbsentTopic string
	// GivenUp and Sent count the other rows that stay and look pending. They are no problem.
	GivenUp, Sent int64
	// More is set if the comparison has reached its limit, so that there may be further rows.
	More bool

	ids []string // the first maxRemoved
}

// maxRemoved bounds the ids of Left.Removal, which is shown in the status.
const maxRemoved = 20

// leftoverRun is the part of a run that CompareLeftovers adds.
type leftoverRun struct {
	Leftovers

	listed *outboxread.IDSelection // skipped rows, which their problem still needs

	columns []event.Column  // of the first row
	next    json.RawMessage // see Outcome
}

// leftoverRows is the part of a Report that CompareLeftovers adds.
type leftoverRows struct {
	deletable hashes
	listed    []uint64 // the rows of left, hashed like those of deletable
	givenUp   bool     // deletable includes them
	left      Left
	lead      time.Duration

	next   json.RawMessage // see Outcome
	stayed []uint64
}

// CompareLeftovers compares the selected rows with Kafka, in little memory. It takes at most 2,000,000 of each table.
// The caller closes the report. While a possible loss is open, the error is cleanup.ErrHeld.
func (v *Verifier) CompareLeftovers(ctx context.Context, l Leftovers) (*Report, error) {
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
	own := &leftoverRun{Leftovers: l, listed: outboxread.NewIDSelection(skipped...)}
	return compareNormalizing(ctx, func() *run {
		r := v.newRun(Request{Selection: outboxread.Selection{Table: l.Table}, From: FromTable, Brief: true})
		r.leftovers, r.ledger.entries = own, r.newSmallSorter()
		maps.Copy(r.finder.hints, l.Hints)
		return r
	})
}

// noteMatch notes what its record shows about a delivered row. whole is false if they were compared only in part.
func (j *joiner) noteMatch(e, record *entry, whole bool) {
	if j.leftovers == nil {
		return
	}

	e.match = matchOf(e, record, whole, j.tables.list[e.table].due)
	if rows := &j.report.leftovers; e.match.young && e.written > 0 {
		rows.lead = max(rows.lead, time.Duration(record.millis-e.written)*time.Millisecond)
	}
}

// noteNewest notes the time of a row's newest equal record. After a TRUNCATE, the first may be that of an earlier row.
func (j *joiner) noteNewest(e *entry, millis int64) {
	if j.leftovers != nil && e.written == 0 {
		e.match.young = millis >= j.tables.list[e.table].due
	}
}

// noteLeftover takes a row with its final status.
func (j *joiner) noteLeftover(e *entry, status Status) {
	rows, p := &j.report.leftovers, j.proofOf(e, status)
	hash := combine(rowHash(e.table, e.id), e.content)

	j.noteStayed(e, p)
	switch p.decide(j.leftovers.OnlyOwn) {
	case fateDelete:
		rows.deletable.add(hash)
	case fateGivenUp:
		rows.left.GivenUp++
	case fateSent:
		rows.left.Sent++
	case fateList:
		rows.listed = append(rows.listed, hash)
		t := j.topics.list[e.topic]
		rows.left.add(e, p.whyListed(t))
		if t.isAbsent() {
			rows.left.AbsentTopic = t.name
		}
	}
}

func (l *Left) add(e *entry, why string) {
	l.Rows++
	if len(l.ids) < maxRemoved {
		l.ids = append(l.ids, string(e.id))
	}
	written := time.UnixMilli(e.written)
	older := e.written > 0 && (l.Oldest.IsZero() || written.Before(l.Oldest))
	if older {
		l.Oldest = written
	}
	if older || l.First == "" {
		l.First = fmt.Sprintf("id %.64s (%s)", e.id, why)
	}
}

// Left returns the rows of CompareLeftovers that DeleteDelivered leaves.
func (r *Report) Left() Left {
	left, of := r.leftovers.left, r.run.leftovers
	left.More = r.run.ledger.rows+of.listed.Count() >= maxRepair
	if of.Table != (router.TableName{}) && left.Rows == int64(len(left.ids)) {
		left.Removal = outboxread.DeleteStatement(binlog.TableName(of.Table), of.columns, left.ids)
	}
	return left
}

// GiveUp makes DeleteDelivered delete the rows of Left too, although Kafka may lack them. An operator decides that.
func (r *Report) GiveUp() {
	rows := &r.leftovers
	rows.deletable = hashes{list: append(rows.deletable.list, rows.listed...)}
	rows.listed, rows.left, rows.givenUp = nil, Left{}, true
}

// Lead returns by how much the rows of CompareLeftovers that are not due yet look older than they are.
func (r *Report) Lead() time.Duration { return r.leftovers.lead }

// Deletable returns how many rows DeleteDelivered would delete.
func (r *Report) Deletable() int64 { return int64(len(r.leftovers.deletable.list)) }
