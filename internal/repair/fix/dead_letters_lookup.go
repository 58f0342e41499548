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

// A dead letter's own record may be incomplete, or Kafka may reject it again. Its row may also have been published in
// another way. So before fix publishes dead letters, it needs to know the state of their rows. This file reads a batch
// of dead letters, looks their rows up in the tables (or in the binlog, if they are deleted), and compares the rows
// with Kafka. It changes nothing. dead_letters_plan.go decides what to do with the result.

// These constants limit the memory that fix uses for one batch: the number of dead letters, and the total size of the
// records that are built from their rows.
const maxBatchSize, maxTableVersionBytes = 10_000, 32 << 20

// deadLetterBatch has the first dead letters of a topic that are in the wanted states.
type deadLetterBatch struct {
	entries []*deadletter.Entry // at most maxBatchSize
	total   int                 // the number of dead letters in those states, including those beyond the batch
	// latest has, for each row id in entries, the newest dead letter with that id, in any state. If that is a different
	// dead letter, the id may have been reused.
	latest map[rowID]*deadletter.Entry
}

// listDeadLetters reads all dead letters of q, and returns the first batch of those whose state is wanted.
func listDeadLetters(
	ctx context.Context, q DeadLetters, wanted func(deadletter.State) bool,
) (l deadLetterBatch, err error) {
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
		// This applies to dead letters in any state, but only to row ids that are already in the batch.
		if last := l.latest[id]; last != nil && !e.Time.Before(last.Time) {
			l.latest[id] = e
		}
		return nil
	})
	return l, err
}

// deadLetterRows returns the ids of the dead letters' rows, grouped by table. It omits dead letters that have no row
// id.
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

// tableRowsRequest returns a request that compares the table's versions of the dead letters' rows with Kafka. With
// IgnoresDeadLetters, a row counts as missing even though it has a dead letter. With DetectsChangedRows, a row that has
// changed since its INSERT counts as missing instead of in flight, even if the relay has not moved past that INSERT.
func tableRowsRequest(entries []*deadletter.Entry) verify.Request {
	q := requestByIDs(deadLetterRows(entries)...)
	q.IgnoresDeadLetters, q.DetectsChangedRows = true, true
	return q
}

// deletedRowsRequest is like tableRowsRequest, but reads the rows' INSERTs from the binlog. A dead letter's time is
// usually the commit time of its row, but can be later. So the request starts an hour before the oldest dead letter.
func deletedRowsRequest(entries []*deadletter.Entry) verify.Request {
	byTime := func(a, b *deadletter.Entry) int { return a.Time.Compare(b.Time) }
	q := tableRowsRequest(entries)
	q.From = verify.FromBinlog
	q.Since = slices.MinFunc(entries, byTime).Time.Add(-time.Hour)
	q.Until = slices.MaxFunc(entries, byTime).Time.Add(time.Minute)
	return q
}

// rowLookup has what was found out about the rows of a batch of dead letters. Call close to release it.
type rowLookup struct {
	// rows maps a table and id to the row that has this id, and has no element if no row was found. An element has the
	// row's finding, the parts of its record that are compared with a dead letter and, after addTableVersions, the whole
	// record (tableVersion). The row need not be the dead letter's own, because ids can be reused.
	rows tableRows
	// comparisons has up to two elements: the comparison of the rows in the tables, and then the comparison of the deleted
	// rows from the binlog, if that was needed.
	comparisons []Comparison
}

func (l *rowLookup) close() {
	for _, c := range l.comparisons {
		c.Close()
	}
}

// findRows looks up the rows of the dead letters and compares them with Kafka. The first round of its loop reads the
// tables. The second round searches the binlog for the rows that were not found, and is left out in poll mode. l must
// have no comparisons yet.
//
// If since is not zero, records from before that time may be overlooked, which makes the comparison faster. Only those
// older records can show that an id was reused, so a caller that needs to know passes the zero time.
func (l *rowLookup) findRows(ctx context.Context, j *Job, entries []*deadletter.Entry, since time.Time) error {
	l.rows = tableRows{}
	for _, request := range []func([]*deadletter.Entry) verify.Request{tableRowsRequest, deletedRowsRequest} {
		entries = slices.DeleteFunc(slices.Clone(entries), func(e *deadletter.Entry) bool {
			// In the second round, the remaining rows are deleted. Only a pending dead letter is worth a search of the binlog.
			forgotten := len(l.comparisons) > 0 && !e.State.IsPending()
			// Also leave out a dead letter that does not identify its row, or whose row was already found in its table.
			return e.ID == "" || l.rows[rowIDOf(e)] != nil || forgotten
		})
		if len(entries) == 0 {
			return nil
		}

		q := request(entries)
		// The comparison fills l.rows in two ways. Visit receives the record of each row that is read from a table. Each,
		// below, delivers the finding of every row, because ListedStatuses has all statuses. PreparesMarking lets the caller
		// mark the delivered rows later. Halted.Since only says that older records need not be read.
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

// addTableVersions runs after findRows. It builds the record of each row that is missing from Kafka, so that the record
// can be sent in place of the row's dead letter. Once the records reach maxTableVersionBytes, the remaining rows are
// left for a later batch.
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
