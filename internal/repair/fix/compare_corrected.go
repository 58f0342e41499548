package fix

import (
	"context"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/permit"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
)

// To resolve a halt or a stall, fix reads the affected INSERTs from the binlog and looks each row up in its table. The
// result is a list of permit.Row. This file compares the corrected rows of that list with Kafka. Before publishing,
// the comparison reveals rows that are already in Kafka, and rows whose new topic does not exist. After publishing, it
// verifies delivery. The callers are poison_permit.go and the stall files.

// correctedRowsRequest returns a request that compares the table's versions of rows with Kafka. rows must be in binlog
// order and must not be empty. No record of these rows can be older than the first INSERT, so the request does not read
// Kafka from before that time.
func correctedRowsRequest(rows permit.Rows) verify.Request {
	q := requestByIDs(rows.ByTable()...)
	// The relay may not have moved past the INSERTs, so the rows would normally count as in flight. With
	// DetectsChangedRows, a row that has changed since its INSERT counts as missing instead, and can be published.
	q.DetectsChangedRows, q.Halted.Since = true, time.UnixMicro(rows[0].CommitMicros)
	return q
}

// These are the values for the parameter marks of compareCorrectedRows.
const compareOnly, compareAndMark = false, true

// compareCorrectedRows compares corrected rows with Kafka, and returns the finding for each row under its INSERT. After
// an error, it returns the findings that it has so far. If marks is set, it also marks the delivered rows. It never
// publishes a row.
func (pr *problemRun) compareCorrectedRows(
	ctx context.Context, rows permit.Rows, marks bool,
) (map[permit.Insert]verify.Finding, error) {
	found := map[permit.Insert]verify.Finding{}
	for some := range slices.Chunk(rows, maxComparedIDs) {
		// A finding has only a table and an id, so build a map that leads back to the INSERT.
		inserts := map[rowID]permit.Insert{}
		for _, r := range some {
			inserts[newRowID(r.Table, r.ID)] = r.Insert
		}

		q := correctedRowsRequest(some)
		q.PreparesMarking, q.ListedStatuses = marks, verify.Statuses()
		r, err := pr.compare(ctx, q)
		if err != nil {
			return found, err
		}

		err = r.Each(ctx, func(f verify.Finding) error {
			if insert, named := inserts[newRowID(f.Table, f.ListedID())]; named {
				found[insert] = f
			}
			return nil
		})
		if err == nil && marks {
			err = pr.confirmAndMark(ctx, r)
		}
		r.Close()
		if err != nil {
			return found, err
		}
	}
	return found, nil
}

// missingTopicError returns the error that keeps a problem open because a corrected row would go to a topic that does
// not exist. f is the row's finding. The steps in then are printed after the advice to create the topic.
func missingTopicError(row *permit.Row, f *verify.Finding, then problem.Steps) error {
	return &openError{
		why: fmt.Sprintf("the corrected row %s of %s would go to topic %s, which does not exist",
			f.ID, f.Table, f.Topic),
		steps:            append(problem.Hint("create that topic, or correct the row again"), then...),
		rejectedPosition: row.Position(),
	}
}

// rememberPublished records that corrected rows have been published. The UPDATE that corrected a row may also put the
// row on the relay's list of changed rows. If the cleanup deletes the row before fix has removed it from that list, a
// comparison can no longer find the row, and fix relies on this record instead.
func (j *Job) rememberPublished(rows permit.Rows) {
	for _, r := range rows {
		j.publishedFromTable[listedRowID(r.Table, r.Key, r.ID)] = true
	}
}

// listedRowID returns the key of a row in Job.publishedFromTable. key has the names of the columns that identify the
// row, and id has their values, both encoded by loss.ID. If the row is identified by its id column, key is empty, and
// the result is the same as for a dead letter of that row.
func listedRowID(table, key, id string) rowID {
	if key == "" {
		return newRowID(table, loss.SplitID(id)[0])
	}
	return newRowID(table+" by "+key, id)
}
