package afterpublish

import (
	"context"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// This file decides which rows of a published transaction the follower has to mark or delete, and adds them to their
// tables' batches.

// maxBatchedRows limits the total number of rows in the batches of all tables. It is large because each table's batch
// costs two round trips and a commit: a follower that is behind on 100 tables still gets 250 rows into each statement.
const maxBatchedRows = 50 * maxBatchRows

// followedTable is what the follower needs to add the rows of one table to a batch.
type followedTable struct {
	binding *router.Binding  // nil if the columns do not fit the rules
	key     []string         // the names of the primary key's columns
	columns []checksumColumn // says which columns are compared by checksum
	printed *event.Table     // the binlog's columns, adjusted to the way that the current primary prints values
}

// rowOutcome reports whether the current row has to be marked or deleted (due). For a failed row, it also returns the
// failure message. A row is not due if it is unknown whether the relay published it, or if a later TRUNCATE or DROP has
// already removed it.
func (f *follower) rowOutcome(tx *binlog.Transaction) (failure string, due bool, err error) {
	f.m.mu.Lock()
	failure, due = f.segment.rowOutcome(tx.GTID, f.row.Number)
	due = due && !f.m.progress.Emptied.hasRemoved(tx.GTID, &f.row)
	// When very many rows fail, the segment records only their transactions. The rows of those transactions have to be
	// classified again.
	unlisted := due && failure == "" && f.segment.Unlisted.has(tx.GTID)
	if unlisted && f.classifyUnlisted == nil {
		f.classifyUnlisted = f.m.o.Evident(f.segment.Unlisted.Skips)
	}
	f.m.mu.Unlock()

	if unlisted {
		failure, err = f.classifyUnlisted(tx, &f.row)
	}
	return failure, due, err
}

// addRow adds the current row to its table's batch, and starts a write if a size limit is reached. It skips the row if
// the table has no after_publish action, or if the relay ignored the row because no rule matches it.
func (f *follower) addRow(ctx context.Context, failure string) error {
	t, err := f.lookUpTable(ctx, f.row.Table)
	// t is also nil after an error, and while the table is failing. A failed row is added even if it matches no rule, so
	// that it can be marked as failed.
	if t == nil || failure == "" && !f.matchesRule(t) {
		return err
	}

	i := slices.IndexFunc(f.batches, func(b *batch) bool { return b.source == f.row.Table })
	if i < 0 {
		i, f.batches = len(f.batches), append(f.batches, f.newBatch(f.row.Table, t.key))
		f.batches[i].Columns = t.columns
	}
	if f.batchedRows == 0 {
		f.batchingSince = time.Now()
	}

	b := f.batches[i]
	b.gateFacts = f.allowedFacts
	printed := f.row
	printed.Table = t.printed
	r := f.id.identify(&printed, b.Key)
	r.Failure = failure
	b.Rows, b.bytes = append(b.Rows, r), b.bytes+f.row.Size
	f.batchedRows++

	if b.isFull() || f.batchedRows >= maxBatchedRows {
		return f.startWriting(ctx)
	}
	return nil
}

func (f *follower) newBatch(source *event.Table, key []string) *batch {
	return &batch{Table: tableNameOf(source), Key: key, source: source, firstCommit: time.UnixMicro(f.lastCommitMicros)}
}

// matchesRule reports whether one of the segment's rules matches the current row.
func (f *follower) matchesRule(t *followedTable) bool {
	if t.binding == nil {
		return false
	}
	outcome, _ := f.router.Route(t.binding, f.row.Cells, router.Meta{}, 0, &f.rec)
	return outcome == router.Routed
}

// lookUpTable returns the key, the columns and the rule binding for a table of the binlog. On first use it asks the
// server for the table's primary key. It returns nil if the table has no after_publish action. It also returns nil if
// the table is not cached and is failing. The table's rows are then read again after the table has recovered.
func (f *follower) lookUpTable(ctx context.Context, source *event.Table) (*followedTable, error) {
	t, known := f.tables[source]
	if known {
		return t, nil
	}

	name := tableNameOf(source)
	if policy := f.m.o.policyOf(name, source.FoldCase); policy.Action != outbox.None {
		// The query below needs the writer.
		if err := f.awaitPendingWrite(); err != nil {
			return nil, err
		}
		// Here and below, the empty batch records that the table's rows must be read again.
		if f.postponeIfFailing(f.newBatch(source, nil)) {
			return nil, nil
		}

		// This batch is never written. It only supplies the columns to compare, and a key that the server's key replaces.
		all := newBatch(source)
		// Compare only the columns that the current rules read. In a closed segment all columns are compared, because the
		// rules of that segment may have read other columns.
		if !f.segmentIsClosed {
			f.m.o.limitToRecordColumns(all)
		}
		t = &followedTable{key: all.Key, columns: all.Columns, printed: source}

		// If the columns do not fit the rules, the binding stays nil. The relay halted at such rows and the operator skipped
		// them, so they were not published.
		t.binding, _ = f.m.o.bind(f.router, source)

		// The source is new to the follower, so the table may have been altered since the writer cached its description.
		delete(f.writer.tables, name)
		_, err := f.writer.withTable(ctx, name, func(now *Table) error {
			t.key, t.printed = now.KeyNames(), columnsAsPrintedBy(now, source)
			return nil
		})
		if f.writer.isTableError(ctx, err) {
			f.postponeBatch(f.newBatch(source, nil), err)
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
	}

	if len(f.tables) == maxCachedTables {
		clear(f.tables)
	}
	f.tables[source] = t
	return t, nil
}
