package rowscan

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"slices"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/support/extsort"
)

const (
	// listMemory is how many bytes of keys are sorted in memory.
	listMemory = 2 << 20
	// maxFetched is how many keys one statement names.
	maxFetched = 1000
)

// IndexError is an order that only the server can apply, on a table that it cannot sort in one statement.
type IndexError struct {
	What      string // continues "table NAME"
	Statement string // adds the index
}

func (e *IndexError) Error() string { return "it " + e.What + "; add one with: " + e.Statement }

// listing is the keys of the rows that a Scan has yet to return.
type listing struct {
	conditions []string
	presorted  bool // the server lists the keys in their order

	sorter *extsort.Sorter
	count  int64 // keys that were listed
	left   int64 // of them, those that were not fetched yet

	last     json.RawMessage // the greatest key
	lastRank extsort.Key

	next  func() (listedRow, bool) // nil until the list is complete
	err   error                    // why next has ended early
	stop  func()
	batch []listedRow // taken from next
}

type listedRow struct {
	key json.RawMessage
	id  RowID
}

func (l *listing) close() {
	if l.stop != nil {
		l.stop()
	}
	l.sorter.Close()
}

// Last returns the greatest key among the rows of the scan, or nil if there are none. With an index on the order it
// ignores the conditions. Without one it searches the table as Next does, and can continue after the same errors.
func (s *Scan) Last(ctx context.Context, c *mysqlconn.Conn) (json.RawMessage, error) {
	if s.Plan.index != "" {
		return s.Plan.lastKey(ctx, c)
	}
	s.lastOnly = true
	if err := s.prepare(ctx, c); err != nil {
		return nil, err
	}
	s.lastOnly = false
	defer s.Close()
	return s.list.last, nil
}

// ReuseWindows spares the server the search for the windows that another scan of the same table has found in Last.
func (s *Scan) ReuseWindows(earlier *Scan) {
	if earlier.Plan.Name() == s.Plan.Name() && earlier.Plan.sameKeys(s.Plan) {
		s.windows = earlier.windows
	}
}

// Listed returns how many rows are yet to come, with those of the last chunk, once their keys have been listed.
func (s *Scan) Listed() (rows int64, known bool) {
	if s.list == nil || !s.walk.done {
		return 0, false
	}
	return s.list.left + int64(len(s.buffer.rows)), true
}

// listThrough prepares to let the server sort the keys. The index of short must lead to at most a window of rows.
func (s *Scan) listThrough(short *Plan, conditions []string) {
	s.walk = &Walk{Plan: short, whole: true}
	s.list = &listing{conditions: conditions, presorted: true, sorter: extsort.New(s.TempDir, listMemory)}
}

// listByKey prepares to walk the unique key, and to sort here. Texts are left to the server, which knows collations.
func (s *Scan) listByKey(ctx context.Context, c *mysqlconn.Conn, conditions []string) error {
	byKey := s.Plan.byKey()
	if order := &s.Plan.key[0]; !order.sortable() {
		beyond, _, err := byKey.seek(ctx, c, nil, 0, maxWindow+1, false)
		if err != nil {
			return err
		}
		if beyond != nil {
			return &IndexError{
				What: fmt.Sprintf("is too large to be sorted by %s column %q without an index", order.Type, order.Name),
				Statement: fmt.Sprintf("ALTER TABLE %s ADD INDEX (%s)",
					sqlname.QuoteTable(s.Plan.Name()), sqlname.Quote(order.Name)),
			}
		}
		s.listThrough(s.Plan.along(byKey.index), conditions)
		return nil
	}
	until, err := byKey.lastKey(ctx, c)
	if err != nil {
		return err
	}
	s.walk = &Walk{Plan: byKey, Until: until, Meter: s.Meter, planned: s.windows, done: until == nil}
	s.windows = nil
	s.list = &listing{conditions: conditions, sorter: extsort.New(s.TempDir, listMemory)}
	return nil
}

// listKeys completes the list. Its statements name only key columns, so it compares the table with Plan only at the
// end, and after an error that a migration would explain.
func (s *Scan) listKeys(ctx context.Context, c *mysqlconn.Conn) error {
	for !s.walk.done {
		if err := s.listChunk(ctx, c); err != nil {
			return s.blameMigration(ctx, c, err)
		}
	}
	if s.list.next != nil {
		return nil
	}
	return s.walk.attempt(c, func() error { return s.review(ctx, c) })
}

func (s *Scan) listChunk(ctx context.Context, c *mysqlconn.Conn) error {
	w, order := s.walk, s.Plan.key[0].index
	w.Plan.large = nil // no sizes are needed
	q := Query{Conditions: s.list.conditions, Limit: maxWindow, Wants: func(i int) bool { return i == order }}
	var rows *Rows
	var more bool
	err := w.attempt(c, func() (err error) {
		rows, more, err = s.selectInWindow(ctx, c, q)
		return err
	})
	if err != nil {
		return err
	}
	if s.lastOnly && !more && w.current.end != nil {
		s.windows = append(s.windows, *w.current)
	}
	s.passChunk(rows, more)
	for _, row := range s.buffer.rows {
		rows.peek(row)
		if err := s.addToList(ctx, rows); err != nil {
			s.Close() // the walk has passed the rest of the chunk
			return err
		}
	}
	return nil
}

func (s *Scan) addToList(ctx context.Context, rows *Rows) error {
	l := s.list
	// Equal values keep the order of the walk, which is that of the unique key. NULL comes before all values.
	rank := extsort.Key{Rank: uint64(l.count)}
	if text := rows.texts[s.Plan.key[0].index]; !l.presorted && text != nil {
		var err error
		if rank.Group, err = s.Plan.key[0].rank(text); err != nil {
			return err
		}
		rank.Rank |= 1 << 63
	}
	key := appendKey(nil, s.Plan.key, func(i int) []byte { return rows.texts[s.Plan.key[i].index] })
	if l.last == nil || rank.Compare(l.lastRank) > 0 {
		l.last, l.lastRank = slices.Clip(key), rank
	}
	l.count++
	if s.lastOnly {
		return nil
	}
	id, err := rows.RowID()
	if err != nil {
		return err
	}
	l.left++
	return l.sorter.Add(ctx, rank, append(append(key, '\n'), id...)) // a key has no line break
}

// sorted yields the rows of a complete list in order.
func (l *listing) sorted(ctx context.Context) iter.Seq[listedRow] {
	return func(yield func(listedRow) bool) {
		l.err = l.sorter.Each(ctx, func(_ extsort.Key, data []byte) error {
			key, id, _ := bytes.Cut(data, []byte("\n"))
			if !yield(listedRow{key: bytes.Clone(key), id: RowID(id)}) {
				return ErrStop
			}
			return nil
		})
	}
}

// peek returns the next n rows of a complete list, or all that are left.
func (l *listing) peek(ctx context.Context, n int) ([]listedRow, error) {
	if l.next == nil {
		l.next, l.stop = iter.Pull(l.sorted(ctx))
	}
	n = int(min(int64(n), l.left))
	for len(l.batch) < n {
		row, ok := l.next()
		if !ok {
			return nil, fmt.Errorf("sorting keys: %w", l.err)
		}
		l.batch = append(l.batch, row)
	}
	return l.batch[:n], nil
}

// fetchListed selects the next rows of the list by key. A row keeps its place even if it was updated since.
func (s *Scan) fetchListed(ctx context.Context, c *mysqlconn.Conn) (*Rows, error) {
	l, w := s.list, s.walk
	if l.left == 0 {
		return nil, nil
	}
	if l.next == nil {
		w.once = false
		s.Meter.begin(l.left)
		s.fits = 0
	}
	for {
		var rows *Rows
		var cut bool
		var batch []listedRow
		err := w.attempt(c, func() (err error) {
			if batch, err = l.peek(ctx, min(s.Query.Limit, maxFetched, s.chunkRows(), w.pace.rows())); err != nil {
				s.Close() // the next call lists the keys again
				return err
			}
			return s.inTransaction(ctx, c, func() (err error) {
				rows, cut, err = s.selectListed(ctx, c, batch)
				return err
			})
		})
		if err != nil {
			return nil, err
		}
		if cut { // the server sends them in another order, so none can be used
			continue
		}
		if err := s.arrange(rows, batch); err != nil {
			return nil, err
		}
		s.After = batch[len(batch)-1].key
		s.Meter.add(len(batch))
		l.batch, l.left = l.batch[len(batch):], l.left-int64(len(batch))
		return rows, nil
	}
}

// selectListed reads rows into the buffer, and reports whether some did not fit.
func (s *Scan) selectListed(ctx context.Context, c *mysqlconn.Conn, batch []listedRow) (*Rows, bool, error) {
	ids := make([]RowID, len(batch))
	for i, row := range batch {
		ids[i] = row.id
	}
	byKey, q := s.Plan.byKey(), s.Query
	q.Conditions, q.Limit = slices.Concat(q.Conditions, []string{byKey.Among(ids)}), len(ids)
	if wants := q.Wants; wants != nil { // as in a scan along an index
		q.Wants = func(i int) bool { return wants(i) || i == s.Plan.key[0].index }
	}
	rows, more, err := s.selectChunk(ctx, c, byKey, q)
	return rows, more && len(s.buffer.rows) < len(ids), err
}

// arrange puts the buffered rows into the order of the batch. Those that were deleted or no longer match are absent.
func (s *Scan) arrange(rows *Rows, batch []listedRow) error {
	offsets := make(map[RowID]int, len(s.buffer.rows))
	for _, row := range s.buffer.rows {
		rows.peek(row)
		id, err := rows.RowID()
		if err != nil {
			return err
		}
		offsets[id] = row.offset
	}
	s.buffer.rows = s.buffer.rows[:0]
	for _, row := range batch {
		if offset, found := offsets[row.id]; found {
			s.buffer.rows = append(s.buffer.rows, bufferedRow{offset: offset, key: row.key})
		}
	}
	return nil
}
