package poll

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
)

// historyRows is how many rows one round of History.Mark covers.
const historyRows = 100_000

// History prepares tables for a switch to poll mode. Polling would publish every pending row, including the rows that
// the previous reader has already published without marking them. But nothing shows whether Kafka really has those
// rows, so by default they cause an *UnmarkedError, and the operator has to choose.
type History struct {
	// Drain must return nil only once the previous reader has passed everything that was committed before the call. marked
	// is the number of rows that have been marked or deleted so far.
	Drain func(ctx context.Context, marked int) error

	Keep               bool // leave the rows pending, so that polling publishes them
	MayMark, MayDelete bool // the rows may be marked, or deleted, if that is their table's action

	roundRows int // 0 means historyRows
}

// UnmarkedError reports pending rows that History was not allowed to mark or delete.
type UnmarkedError struct {
	Deletes bool // at least one of the rows' tables has action: delete

	tables []string // each with its number of rows, as in "3 in app.outbox"
}

func (e *UnmarkedError) Error() string {
	shown := strings.Join(e.tables[:min(len(e.tables), maxWarnings)], ", ")
	if n := len(e.tables) - maxWarnings; n > 0 {
		shown += fmt.Sprintf(", and some in %d other tables", n)
	}
	return "rows are still pending, and may be missing from Kafka: " + shown
}

// Mark marks or deletes pending rows, and returns their number. Each round lists rows, calls Drain, and only then marks
// those rows. In this order, the previous reader has passed every row that is marked. Rows that commit during the last
// round stay pending.
func (h History) Mark(ctx context.Context, o Options) (int, error) {
	keys, err := newKeyFinder(&o)
	if err != nil {
		return 0, err
	}

	ctx, disconnect := context.WithCancel(ctx)
	defer disconnect()
	reader, err := o.connectReader(ctx)
	if err != nil {
		return 0, err
	}
	writer, err := o.connect(ctx) // never reopened: after a restart, the listed IDs may belong to other rows
	if err != nil {
		return 0, err
	}

	names, err := o.tables(ctx, reader)
	if err != nil {
		return 0, err
	}
	tables := make([]*table, len(names))
	for i, name := range names {
		tables[i] = newTable(name)
		if err := tables[i].open(ctx, &o, reader, keys.router); err != nil {
			return 0, fmt.Errorf("cannot poll table %s: %w", name, err)
		}
	}

	if h.Keep || len(tables) == 0 {
		return 0, h.Drain(ctx, 0)
	}
	want := max(cmp.Or(h.roundRows, historyRows)/len(tables), batchRows)
	// The previous reader ignored delays and leases, so the scanner treats every row as due.
	return h.rounds(ctx, writer, tables, scanner{conn: reader, keys: keys, availabilitySQL: string(due), wantRows: want})
}

// rounds lists, drains and marks until two rounds have each reached the end of every table. The first of the two may
// take long, and many rows may commit meanwhile. The second only has to mark those rows, so it is short. Few rows
// commit during it, and so polling publishes few duplicates.
func (h History) rounds(ctx context.Context, c *conn, tables []*table, s scanner) (marked int, err error) {
	for finished := 0; finished < 2; {
		lists := make([]listing, len(tables))
		for i, t := range tables {
			s.table = t
			if lists[i], err = newListing(ctx, c, s); err != nil {
				return marked, fmt.Errorf("listing the pending rows of %s: %w", t.name, err)
			}
		}

		if err := h.Drain(ctx, marked); err != nil {
			return marked, err
		}
		if err := h.checkAllowed(ctx, c, lists); err != nil {
			return marked, err
		}

		for _, l := range lists {
			if !h.allows(l) {
				continue
			}
			n, err := l.apply(ctx, c)
			marked += n
			if err != nil {
				return marked, fmt.Errorf("marking the rows of %s: %w", l.Name, err)
			}
		}

		if !slices.ContainsFunc(lists, func(l listing) bool { return l.hasMore }) {
			finished++
		}
	}
	return marked, nil
}

// allows reports whether the action of the listing's table may be applied.
func (h History) allows(l listing) bool {
	if l.Policy.Action == outbox.Delete {
		return h.MayDelete
	}
	return h.MayMark
}

// checkAllowed returns an *UnmarkedError if listed rows are still pending in a table whose action is not allowed.
func (h History) checkAllowed(ctx context.Context, c *conn, lists []listing) error {
	var refusal UnmarkedError
	for _, l := range lists {
		if h.allows(l) {
			continue
		}
		n, err := l.count(ctx, c)
		if err != nil {
			return fmt.Errorf("counting the pending rows of %s: %w", l.Name, err)
		}
		if n == 0 {
			continue
		}
		text := fmt.Sprintf("%d in %s", n, l.Name)
		if l.hasMore {
			text = "at least " + text
		}
		refusal.tables = append(refusal.tables, text)
		refusal.Deletes = refusal.Deletes || l.Policy.Action == outbox.Delete
	}
	if len(refusal.tables) > 0 {
		return &refusal
	}
	return nil
}

// listing holds the first pending rows of a table, as listed before a call of History.Drain.
type listing struct {
	*layout

	batches []versions // with checksums, so that a changed row, or a newer row with the same ID, is left alone
	hasMore bool       // the table may have further pending rows
}

func newListing(ctx context.Context, c *conn, s scanner) (listing, error) {
	found, err := s.run(ctx)
	if err != nil {
		return listing{}, err
	}
	l := listing{layout: s.table.layout, hasMore: found.hasMore}
	for ids := range slices.Chunk(found.queue, batchRows) {
		batch, err := l.selectVersions(ctx, c, l.checksumSQL(), l.unpublishedAmong(ids))
		if err != nil {
			return listing{}, err
		}
		if len(batch) > 0 {
			l.batches = append(l.batches, batch)
		}
	}
	return l, nil
}

// unchanged returns the rows of a batch that are still pending in the same version. suffix is appended to the SELECT.
func (l listing) unchanged(ctx context.Context, c *conn, batch versions, suffix string) ([]rowscan.RowID, error) {
	ids := slices.Collect(maps.Keys(batch))
	now, err := l.selectVersions(ctx, c, l.checksumSQL(), l.unpublishedAmong(ids)+suffix)
	return slices.DeleteFunc(ids, func(id rowscan.RowID) bool { return now[id] != batch[id] }), err
}

// count returns the number of listed rows that are still pending and unchanged.
func (l listing) count(ctx context.Context, c *conn) (total int, _ error) {
	for _, batch := range l.batches {
		ids, err := l.unchanged(ctx, c, batch, "")
		if err != nil {
			return 0, err
		}
		total += len(ids)
	}
	return total, nil
}

// apply marks or deletes the listed rows that are unchanged, and returns their number. It retries after a lock
// conflict.
func (l listing) apply(ctx context.Context, c *conn) (marked int, _ error) {
	const attempts = 20
	if err := c.UseImage(ctx, l.Policy.MinimalRowImage); err != nil {
		return 0, err
	}

	for _, batch := range l.batches {
		var ids []rowscan.RowID
		write := func() (err error) {
			if ids, err = l.unchanged(ctx, c, batch, " FOR UPDATE"); err != nil {
				return err
			}
			return l.markOrDelete(ctx, c, ids, l.outcomeOf(""))
		}
		err := c.Transaction(ctx, write)
		for failures := 1; mysqlconn.LockConflict(err) && failures < attempts; failures++ {
			_ = backoff.Sleep(ctx, backoff.Delay(failures, minRetry, maxRetry))
			err = c.Transaction(ctx, write)
		}
		if err != nil {
			return marked, err
		}
		marked += len(ids)
	}
	return marked, nil
}
