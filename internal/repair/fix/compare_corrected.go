package fix

import (
	"context"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
)

// This file compares the counted rows of a halt or a stall with Kafka.

// correctedRowsRequest compares the corrections of some rows, at least one. Kafka has none from before the first INSERT.
func correctedRowsRequest(rows poisonrows.Rows) verify.Request {
	q := requestByIDs(rows.ByTable()...)
	q.DetectsChangedRows, q.Halted.Since = true, time.UnixMicro(rows[0].CommitMicros)
	return q
}

// compareCorrectedRows returns what Kafka has of some corrected rows, also with an error. It may mark them, but never
// publishes one.
func (pr *problemRun) compareCorrectedRows(
	ctx context.Context, rows poisonrows.Rows, marks bool,
) (map[poisonrows.Insert]verify.Finding, error) {
	found := map[poisonrows.Insert]verify.Finding{}
	for some := range slices.Chunk(rows, maxComparedIDs) {
		inserts := map[rowID]poisonrows.Insert{}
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

// missingTopicError leaves a problem open because of a corrected row whose finding has NoTopic. then are further steps.
func missingTopicError(row *poisonrows.Row, f *verify.Finding, then problem.Steps) error {
	return &openError{
		why: fmt.Sprintf("the corrected row %s of %s would go to topic %s, which does not exist", f.ID, f.Table,
			f.Topic),
		steps:            append(problem.Hint("create that topic, or correct the row again"), then...),
		rejectedPosition: row.Position(),
	}
}

// rememberPublished remembers published rows, since the cleanup may delete them before their corrections are unlisted.
func (j *Job) rememberPublished(rows poisonrows.Rows) {
	for _, r := range rows {
		j.publishedFromTable[listedRowID(r.Table, r.Key, r.ID)] = true
	}
}

// listedRowID takes two results of loss.ID. key is empty for the column id, by which dead letters name their rows too.
func listedRowID(table, key, id string) rowID {
	if key == "" {
		return newRowID(table, loss.SplitID(id)[0])
	}
	return newRowID(table+" by "+key, id)
}
