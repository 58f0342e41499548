package fix

import (
	"context"
	"maps"
	"slices"
	"time"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/router"
)

// This file gathers what the tables, the binlog and Kafka know of some dead letters. It changes nothing.

// These bound the memory of one round of fix.
const maxBatchSize, maxTableVersionBytes = 10_000, 32 << 20

// deadLetterBatch is the first dead letters of a topic in some states.
type deadLetterBatch struct {
	entries []*deadletter.Entry // at most maxBatchSize
	total   int                 // of all
	// latest has, for each row of first, the last dead letter in any state with its id.
	latest map[rowID]*deadletter.Entry
}

func listDeadLetters(ctx context.Context, q DeadLetters, wanted func(deadletter.State) bool) (l deadLetterBatch, err error) {
	l.latest = map[rowID]*deadletter.Entry{}
	err = q.List(ctx, func(e *deadletter.Entry) error {
		id := rowIDOf(e)
		if wanted(e.State) {
			l.total++
		}
		if wanted(e.State) && len(l.entries) < maxBatchSize {
			l.entries = append(l.entries, e)
			if l.latest[id] == nil {
				l.latest[id] = e
			}
		}
		if last := l.latest[id]; last != nil && !e.Time.Before(last.Time) {
			l.latest[id] = e
		}
		return nil
	})
	return l, err
}

// deadLetterRows returns the rows of those dead letters that name theirs.
func deadLetterRows(entries []*deadletter.Entry) (rows []loss.Rows) {
	ids := map[string][]string{}
	for _, e := range entries {
		if e.ID != "" {
			ids[e.Table] = append(ids[e.Table], loss.ID(e.ID))
		}
	}
	for _, table := range slices.Sorted(maps.Keys(ids)) {
		rows = append(rows, loss.Rows{Table: table, IDs: loss.NewIDs(ids[table]...)})
	}
	return rows
}

// tableRowsRequest compares the rows of dead letters as their tables have them now.
func tableRowsRequest(entries []*deadletter.Entry) verify.Request {
	q := requestByIDs(deadLetterRows(entries)...)
	q.IgnoresDeadLetters, q.DetectsChangedRows = true, true
	return q
}

// deletedRowsRequest compares their INSERTs. A dead letter usually has the time of its row's commit, or a later one.
func deletedRowsRequest(entries []*deadletter.Entry) verify.Request {
	byTime := func(a, b *deadletter.Entry) int { return a.Time.Compare(b.Time) }
	q := tableRowsRequest(entries)
	q.From = verify.FromBinlog
	q.Since = slices.MinFunc(entries, byTime).Time.Add(-time.Hour)
	q.Until = slices.MaxFunc(entries, byTime).Time.Add(time.Minute)
	return q
}

// rowLookup is the rows of some dead letters.
type rowLookup struct {
	rows tableRows
	// comparisons are that of the tables, and then that of the binlog for deleted rows, as far as they were needed.
	comparisons []Comparison
}

func (l *rowLookup) close() {
	for _, c := range l.comparisons {
		c.Close()
	}
}

// findRows fills l. If since is set, it may miss the records from before then.
func (l *rowLookup) findRows(ctx context.Context, j *Job, entries []*deadletter.Entry, since time.Time) error {
	l.rows = tableRows{}
	for _, request := range []func([]*deadletter.Entry) verify.Request{tableRowsRequest, deletedRowsRequest} {
		entries = slices.DeleteFunc(slices.Clone(entries), func(e *deadletter.Entry) bool {
			forgotten := len(l.comparisons) > 0 && !e.State.IsPending() // given up and deleted; not worth the binlog
			return e.ID == "" || l.rows[rowIDOf(e)] != nil || forgotten
		})
		if len(entries) == 0 {
			return nil
		}

		q := request(entries)
		q.ListedStatuses, q.PreparesMarking, q.Visit, q.Halted.Since = verify.Statuses(), true, l.rows.addRecord, since
		c, err := j.Source.Compare(ctx, q)
		if err != nil {
			return err
		}
		l.comparisons = append(l.comparisons, c)
		if err := c.Each(ctx, l.rows.addFinding); err != nil || j.Config.Source.Polls() {
			return err
		}
	}
	return nil
}

// addTableVersions builds the records of the rows that Kafka lacks.
func (l *rowLookup) addTableVersions(ctx context.Context) error {
	bytes := 0
	for _, c := range l.comparisons {
		err := c.EachRepairRecord(ctx, func(table, id string, rec *router.Record) {
			if bytes < maxTableVersionBytes {
				l.rows.getOrAdd(newRowID(table, id)).tableVersion = rec
				bytes += len(rec.Value)
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}
