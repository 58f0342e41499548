package rowscan

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"

	"outbox-relay/internal/mysql/mysqlconn"
)

// firstChunk is how many rows are selected before their size is known.
const firstChunk = 1000

// ErrAltered ends a Scan whose table was dropped, or has other columns or keys now. A new Scan may succeed.
var ErrAltered = errors.New("it was altered while it was read; run the command again")

// Scan reads rows in the order of a plan's key, in chunks. Each chunk has its own read-only transaction, which ends
// before the rows are returned. So a slow caller holds no lock and no read view.
//
// If no index has that order, Scan first lists the keys of all matching rows, sorts them, and then selects by key.
type Scan struct {
	Plan *Plan
	// Query has the conditions, and in Limit the most rows of a chunk.
	Query Query
	// Bounds are as in Walk, if the plan has an index. Otherwise they are further conditions.
	Bounds []string
	// The scan covers After < key <= Until. An empty key sets no bound. Next moves After past each chunk.
	After, Until json.RawMessage
	// Follow replaces Plan when the table's other columns change. Without it, added columns are left out.
	Follow  bool
	TempDir string // for a long list of keys; empty means the system's
	Meter   *Meter // may be nil

	walk   *Walk    // nil before the first call
	list   *listing // nil if the walk has the order of the key
	buffer buffer
	fits   int // rows in a buffer; 0 before the first chunk

	noShortcut bool     // the server was too slow for one
	lastOnly   bool     // the list keeps only its greatest key
	windows    []extent // of the unique key, as Last has found them
}

// Next returns the next chunk, which may be empty, or nil after the last. The rows are valid until the next call. c
// must have been set up by Prepare. After an error of the connection or a lock, Next continues on any connection.
func (s *Scan) Next(ctx context.Context, c *mysqlconn.Conn) (*Rows, error) {
	if err := s.prepare(ctx, c); err != nil {
		return nil, err
	}
	if s.list != nil {
		return s.fetchListed(ctx, c)
	}
	if s.walk.done {
		return nil, nil
	}
	var rows *Rows
	var more bool
	err := s.walk.attempt(c, func() error {
		// This can take many statements, so it must not hold the table's lock.
		if err := s.walk.planMixed(ctx, c); err != nil {
			return s.blameMigration(ctx, c, err)
		}

		return s.inTransaction(ctx, c, func() (err error) {
			s.walk.Plan = s.Plan
			rows, more, err = s.selectInWindow(ctx, c, s.Query)
			return err
		})
	})
	if err != nil {
		return nil, err
	}
	s.passChunk(rows, more)
	s.After = s.walk.After
	return rows, nil
}

// Done reports whether the chunk that Next has returned is known to be the last.
func (s *Scan) Done() bool {
	return s.walk != nil && s.walk.done && (s.list == nil || s.list.left == 0)
}

// Close drops the list of keys. If Next is called again, it continues after After, with the fields as they are then.
func (s *Scan) Close() {
	if s.list != nil {
		s.list.close()
	}
	s.walk, s.list = nil, nil
	s.Meter.begin(0)
}

// Check returns the error with which Next would refuse the plan's order: an *IndexError.
func (s *Scan) Check(ctx context.Context, c *mysqlconn.Conn) error {
	defer s.Close()
	return s.begin(ctx, c)
}

// prepare chooses how the rows are found, and lists their keys if that is needed. It continues where it has failed.
func (s *Scan) prepare(ctx context.Context, c *mysqlconn.Conn) error {
	for {
		if err := s.begin(ctx, c); err != nil || s.list == nil {
			return err
		}
		err := s.listKeys(ctx, c)
		if !mysqlconn.TimedOut(err) || !s.walk.once {
			return err
		}
		s.Close()
		s.noShortcut = true
	}
}

// begin chooses how the rows are found, unless it has.
func (s *Scan) begin(ctx context.Context, c *mysqlconn.Conn) error {
	if s.walk != nil {
		return nil
	}
	s.Meter.begin(0)
	walk := &Walk{Plan: s.Plan, Bounds: s.Bounds, After: s.After, Until: s.Until, Meter: s.Meter}
	if s.Plan.index != "" && len(s.Query.Conditions) == 0 {
		walk.whole = !s.Plan.mixed() // LIMIT bounds each statement, unless the server must sort
		s.walk = walk
		return nil
	}
	all, err := walk.between(s.Until)
	if err != nil {
		return err
	}
	conditions := slices.Concat(s.Query.Conditions, all.conditions)
	var short *Plan
	if !s.noShortcut {
		if short, err = s.Plan.shortcut(ctx, c, conditions); err != nil {
			return err
		}
	}
	switch {
	case short != nil && (short.index != s.Plan.index || short.index == "" || short.mixed()):
		s.listThrough(short, conditions)
		s.walk.once = true
	case short != nil:
		walk.whole = true
		s.walk = walk
	case s.Plan.index != "":
		s.walk = walk
	default:
		return s.listByKey(ctx, c, conditions)
	}
	return nil
}

// selectInWindow reads the next rows of the current window into the buffer, and reports whether it may have more.
func (s *Scan) selectInWindow(ctx context.Context, c *mysqlconn.Conn, q Query) (_ *Rows, more bool, _ error) {
	w := s.walk
	window, err := w.window(ctx, c)
	if err != nil {
		return nil, false, err
	}
	q.Conditions = slices.Concat(q.Conditions, window.conditions)
	if w.whole {
		q.Limit = min(q.Limit, w.pace.rows())
	}
	if window.allNull {
		return s.selectChunk(ctx, c, w.Plan.amongNulls(), q)
	}
	return s.selectChunk(ctx, c, w.Plan, q)
}

// passChunk moves the walk past the result of selectInWindow.
func (s *Scan) passChunk(rows *Rows, more bool) {
	w := s.walk
	n := len(s.buffer.rows)
	if w.whole {
		w.Meter.add(n)
	}
	if n > 0 {
		rows.peek(s.buffer.rows[n-1])
		w.After = rows.ownKey(nil)
	}
	if !more {
		w.Advance()
	}
}

// selectChunk reads rows into the buffer, and reports whether more may match.
func (s *Scan) selectChunk(ctx context.Context, c *mysqlconn.Conn, p *Plan, q Query) (_ *Rows, more bool, _ error) {
	q.Limit, q.Timeout = min(q.Limit, s.chunkRows()), responseTimeout
	rows, err := p.Select(ctx, c, q)
	if err != nil {
		return nil, false, err
	}
	s.buffer.reset()
	cut, err := s.buffer.fill(rows)
	if err != nil {
		return nil, false, err
	}
	if len(s.buffer.rows) > 0 {
		s.fits = s.buffer.capacity()
	} else if s.fits < firstChunk { // or one large row would slow the way through rows that are gone
		s.fits *= 2
	}
	rows.result, rows.buffer = &s.buffer, &s.buffer
	return rows, cut || len(s.buffer.rows) == q.Limit, nil
}

func (s *Scan) chunkRows() int { return cmp.Or(s.fits, firstChunk) }

// inTransaction calls work while the table cannot be altered, and Plan describes it.
func (s *Scan) inTransaction(ctx context.Context, c *mysqlconn.Conn, work func() error) error {
	if _, err := c.Rows(ctx, responseTimeout, "START TRANSACTION READ ONLY"); err != nil {
		return err
	}
	err := s.review(ctx, c)
	if err == nil {
		err = work()
	}
	if err != nil && !errors.Is(err, ErrAltered) && !mysqlconn.Refused(err) { // a result may be half read
		c.Close()
		return err
	}
	_, ended := c.Rows(ctx, responseTimeout, "COMMIT")
	return cmp.Or(err, ended)
}

// blameMigration returns the error of review instead of one that a migration would explain.
func (s *Scan) blameMigration(ctx context.Context, c *mysqlconn.Conn, err error) error {
	if mysqlconn.Refused(err) && !mysqlconn.TimedOut(err) && !mysqlconn.LockConflict(err) {
		return cmp.Or(s.review(ctx, c), err)
	}
	return err
}

// review locks the table's definition, and compares it with Plan.
func (s *Scan) review(ctx context.Context, c *mysqlconn.Conn) error {
	now, err := OpenPlan(ctx, c, s.Plan.Name(), s.Plan.orderBy)
	switch {
	case errors.Is(err, ErrNoKey), errors.As(err, new(OrderError)), s.Follow && mysqlconn.TableMissing(err):
		return ErrAltered
	case err != nil:
		return err
	case s.Plan.SameLayout(now):
	case s.Follow && s.Plan.sameKeys(now):
		s.Plan = now.InPartition(s.Plan.partition)
	case s.Follow || !s.Plan.worksOn(now):
		return ErrAltered
	}
	return nil
}
