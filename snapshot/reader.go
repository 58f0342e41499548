package snapshot

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/table/rowscan"
)

// Options configure a Reader. All but BeforeWait and Logger are required.
type Options struct {
	Login     binlog.Login // Address is replaced by each of Addresses in turn
	Addresses []string     // candidates, tried in order
	Tables    []Table      // how the tables of Progress are read; may be more
	Progress  *checkpoint.Snapshot
	// Position are transactions that a server must have executed: their rows are not read in the binlog.
	Position *gtid.Set
	// Primary reads no server that is read-only.
	Primary bool
	// ContinueDiverged reads a server too that lacks some of Position for good.
	ContinueDiverged bool
	RowLimit         int64  // largest row given as a whole
	BeforeWait       func() // called before a wait for the server: what was gathered goes out
	Logger           *slog.Logger
}

const (
	// holdLimit is how long a chunk may be read: what comes out slowly, since nobody takes it, must not keep a read view open.
	holdLimit = 5 * time.Second
	// firstLimit is how long a chunk may take to its first row before the server counts as dead; it doubles with each attempt, up to maxLimit.
	firstLimit = 30 * time.Second
	maxLimit   = time.Hour
	minBackoff = 50 * time.Millisecond
	maxBackoff = 5 * time.Second
	// stepRows and stepBytes bound a step: what is read again after a crash.
	stepRows  = 1000
	stepBytes = 1 << 20
	// sayInterval is how often progress is logged.
	sayInterval = 10 * time.Second
)

// Reader reads the rows of tables step by step. It connects by itself, and again after every failure that time can heal. One goroutine calls Next and
// what it gives; Status may be called by any.
type Reader struct {
	o   Options
	log *slog.Logger
	ctx context.Context // of the Next that runs

	at        *checkpoint.Snapshot // what the steps so far come to
	tour      *binlog.Tour
	login     *binlog.Login // of the server in use; nil after a failure
	conn      *mysqlconn.Conn
	types     rowscan.TypeConn
	failures  int           // in a row
	silent    int           // of them, those of a server that did not answer
	connected bool          // once
	hold      time.Duration // holdLimit, but in tests
	filtered  []gtid.UUID   // servers that were seen filtering a table
	plan      *rowscan.Plan
	chunk     *chunk
	step      Step

	mu     sync.Mutex
	status Status
	rated  time.Time // when the rate was last taken
	since  int64     // rows since then
}

// Status is what a Reader says of itself.
type Status struct {
	Connection binlog.Status
	Table      string    // under way; empty before the first and behind the last
	Started    time.Time // of the snapshot, maybe by an earlier process
	Tables     int       // still to be read, with the one under way
	Rows       int64     // done or handed on of the tables, by earlier processes too
	Remaining  int64     // an estimate of the rows to come; -1 where none is known
	Rate       float64   // rows per second over the last seconds

	counted map[string]int64 // what the server estimates of the tables to be read
}

// New checks the options. It connects to nothing.
func New(o Options) (*Reader, error) {
	if len(o.Addresses) == 0 || o.Progress == nil || o.Position == nil {
		return nil, errors.New("snapshot: addresses, progress and position are required")
	}
	for _, t := range o.Progress.Tables {
		if !slices.ContainsFunc(o.Tables, func(c Table) bool { return c.id() == t.Table }) {
			return nil, fmt.Errorf("snapshot: table %s is not configured", t.Table)
		}
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.BeforeWait == nil {
		o.BeforeWait = func() {}
	}
	now := time.Now()
	r := &Reader{o: o, log: o.Logger, at: o.Progress, rated: now, hold: holdLimit}
	r.tour = binlog.NewTour(o.Login, o.Addresses)
	r.status = Status{Started: o.Progress.Started, Remaining: -1, Connection: binlog.Status{Since: now}}
	r.tell()
	return r, nil
}

// Status returns the present state.
func (r *Reader) Status() Status {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.status
	if s.counted == nil {
		return s
	}
	s.Remaining = 0
	for i, t := range r.at.Tables {
		n := s.counted[t.Table] - t.Rows
		if i == 0 {
			n -= int64(r.step.rows)
		}
		s.Remaining += max(n, 0)
	}
	return s
}

// tell brings the status up to date with the progress.
func (r *Reader) tell() {
	s := &r.status
	s.Tables, s.Table, s.Rows = len(r.at.Tables), "", r.at.Rows()
	if s.Tables > 0 {
		s.Table = r.at.Tables[0].Table
	}
}

// Close closes the connection. No Next may be running.
func (r *Reader) Close() error {
	r.disconnect(nil)
	return nil
}

// Next returns the next step. It blocks until there is one, connecting for ever; it returns when ctx ends, with a *binlog.SourceError, which time cannot
// heal, or with a lasting *binlog.ConnectError if every address gave one before the first connect. The step in which the progress has an end
// (Step.Progress) is the last one. All calls share one ctx.
func (r *Reader) Next(ctx context.Context) (*Step, error) {
	r.ctx = ctx
	for {
		step, err := r.next(ctx)
		if err == nil {
			return step, nil
		}
		if ctx.Err() != nil {
			r.disconnect(nil)
			return nil, ctx.Err()
		}
		if err := r.retry(ctx, err); err != nil {
			return nil, err
		}
	}
}

func (r *Reader) next(ctx context.Context) (*Step, error) {
	if r.chunk != nil && r.chunk.err != nil {
		err := r.chunk.err
		expired := r.chunk.expired.Load()
		r.disconnect(nil)
		if !expired {
			return nil, err
		}
	}
	if r.conn == nil {
		if err := r.connect(ctx); err != nil {
			return nil, err
		}
	}
	r.step.begin(r)
	if slices.ContainsFunc(r.at.Tables, unseen) {
		at, err := r.survey(ctx)
		if err != nil {
			return nil, err
		}
		r.step.end(at)
		return &r.step, nil
	}
	if r.chunk == nil && len(r.at.Tables) > 0 {
		r.o.BeforeWait()
		if err := r.open(ctx); err != nil {
			return nil, err
		}
	}
	if len(r.at.Tables) > 0 {
		return &r.step, nil
	}
	// The transactions of a server that was asked before may be missing on this one: they are executed where they were read.
	executed, err := (*binlog.Conn)(r.conn).Executed(ctx, askTimeout)
	if err != nil {
		return nil, err
	}
	end := *r.at
	end.Ended = executed
	end.Ended.AddSet(r.o.Position)
	r.step.end(&end)
	return &r.step, nil
}

// estimate asks how many rows the tables have, about.
func (r *Reader) estimate(ctx context.Context) error {
	counted := map[string]int64{}
	for _, t := range r.at.Tables {
		name := r.configured(t.Table).Name
		text, err := r.conn.Query(ctx, askTimeout, fmt.Sprintf("SELECT TABLE_ROWS FROM information_schema.TABLES WHERE TABLE_SCHEMA = %s AND TABLE_NAME = %s", binlog.Literal(name.Schema), binlog.Literal(name.Name)))
		if err != nil {
			return err
		}
		counted[t.Table], _ = strconv.ParseInt(text, 10, 64) // none for a table that is not there
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.status.counted = counted
	return nil
}

func (r *Reader) configured(name string) *Table {
	i := slices.IndexFunc(r.o.Tables, func(t Table) bool { return t.id() == name })
	return &r.o.Tables[i]
}

// unseen reports whether nobody has looked at a table.
func unseen(t checkpoint.SnapshotTable) bool { return len(t.Until) == 0 }

// survey notes the last row of each table that nobody has looked at: what is written behind it is in the binlog. Tables without rows are done.
func (r *Reader) survey(ctx context.Context) (*checkpoint.Snapshot, error) {
	at := r.at
	for i := 0; i < len(at.Tables); {
		t := at.Tables[i]
		if !unseen(t) {
			i++
			continue
		}
		c := r.configured(t.Table)
		p, err := r.openTable(ctx, c)
		if err != nil {
			return nil, err
		}
		last := json.RawMessage(nil)
		if p != nil {
			if last, err = p.LastKey(ctx, r.conn, r.patience()); err != nil {
				return nil, r.refuse(c, err)
			}
		}
		if last == nil {
			r.log.Info("snapshot found no rows", "table", t.Table)
			at = at.Finished(i)
		} else {
			r.announce(c, p)
			t.Key, t.Until = p.KeyNames(), last
			at = at.Set(i, t)
			i++
		}
		if _, err := r.conn.Rows(ctx, askTimeout, "ROLLBACK"); err != nil {
			return nil, err
		}
	}
	return at, nil
}

// announce logs the order in which a table will be read.
func (r *Reader) announce(t *Table, p *rowscan.Plan) {
	r.mu.Lock()
	estimated := r.status.counted[t.id()]
	r.mu.Unlock()
	r.log.Info("snapshot of a table starts",
		"table", t.Name.String(), "key", strings.Join(p.KeyNames(), ", "), "rows_estimated", estimated)
	if !t.inCommitOrder(p) {
		r.log.Warn("the snapshot's key is not AUTO_INCREMENT, so rows are not in commit order; set snapshot.order_by",
			"table", t.Name.String(), "key", p.KeyNames()[0])
	}
}

// openTable begins a transaction and looks at a table, which cannot be altered from then on until the end of the transaction. It gives nil without the table.
func (r *Reader) openTable(ctx context.Context, t *Table) (*rowscan.Plan, error) {
	if _, err := r.conn.Rows(ctx, askTimeout, "START TRANSACTION READ ONLY"); err != nil {
		return nil, err
	}
	p, err := t.plan(ctx, r.conn, r.patience())
	if err != nil {
		return nil, r.refuse(t, err)
	}
	if p == nil {
		r.log.Warn("the table does not exist; its snapshot is empty", "table", t.Name.String())
	}
	return p, nil
}

// open begins the next chunk of the table under way.
func (r *Reader) open(ctx context.Context) error {
	t := r.configured(r.at.Tables[0].Table)
	p, err := r.openTable(ctx, t)
	if err != nil {
		return err
	}
	if p == nil { // nothing is left of it
		if _, err := r.conn.Rows(ctx, askTimeout, "ROLLBACK"); err != nil {
			return err
		}
		r.chunk = &chunk{watch: time.NewTimer(0), last: true, over: true}
		return nil
	}
	if err := r.adopt(p); err != nil {
		return err
	}
	return r.read(ctx, t)
}

// adopt takes the plan of the table as it is now, the old one if nothing has changed.
func (r *Reader) adopt(p *rowscan.Plan) error {
	old := r.plan
	if old != nil && old.Name() == p.Name() {
		if old.SameLayout(p) {
			return nil
		}
		r.log.Warn("the columns or keys of a table changed during its snapshot", "table", p.Name().String())
	}
	r.plan = p
	if t := r.at.Tables[0]; !slices.Equal(t.Key, p.KeyNames()) {
		return r.again("key_before", strings.Join(t.Key, ", "), "key", strings.Join(p.KeyNames(), ", "))
	}
	return nil
}

// errAgain ends an attempt to read a table that has to be looked at anew.
var errAgain = errors.New("the key of the table has changed")

// again begins the table under way anew: what was read of it does not tell where to go on.
func (r *Reader) again(why ...any) error {
	t := r.at.Tables[0].Table
	r.log.Warn("the table's key has changed; restarting its snapshot", append([]any{"table", t}, why...)...)
	r.set(r.at.Set(0, checkpoint.SnapshotTable{Table: t}))
	return errAgain
}

func (r *Reader) set(at *checkpoint.Snapshot) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.at = at
	r.step.rows = 0
	r.tell()
}

// patience is how long a statement that may search much can take.
func (r *Reader) patience() time.Duration { return min(firstLimit<<min(r.silent, 10), maxLimit) }

// read begins to read the rows of the next chunk.
func (r *Reader) read(ctx context.Context, t *Table) error {
	at := &r.at.Tables[0]
	c := &chunk{size: cmp.Or(max(t.Chunk, 0), DefaultChunk)}
	q := rowscan.Query{Limit: c.size, RowLimit: r.o.RowLimit, Timeout: r.patience()}
	if t.JSONTypes {
		q.TypeConn = &r.types
	}
	var err error
	if q.Conditions, err = r.plan.Between(at.After, at.Until); err != nil {
		return r.again("err", err)
	}
	if t.Where != "" { // end the chunk by key, so that a filter that matches little cannot make it scan the table
		if c.end, err = r.plan.EndKey(ctx, r.conn, q); err != nil {
			return r.refuse(t, err)
		}
		c.last = c.end == nil
		if c.last {
			c.end = at.Until
		}
		if q.Conditions, err = r.plan.Between(at.After, c.end); err != nil {
			return err
		}
		q.Conditions = append(q.Conditions, t.filter()...)
	}
	if c.result, err = r.plan.Select(ctx, r.conn, q); err != nil {
		return r.refuse(t, err)
	}
	conn := r.conn
	c.watch = time.AfterFunc(r.hold, func() { // ends a read that waits; what was read until then counts
		c.expired.Store(true)
		conn.Close()
	})
	r.chunk = c
	r.failures, r.silent = 0, 0
	r.tour.Worked()
	r.mu.Lock()
	r.status.Connection.LastError = nil
	r.status.Connection.FailingSince = time.Time{}
	r.mu.Unlock()
	return nil
}

// refuse makes an error one that halts, where what it complains about is configured or a matter of the table.
func (r *Reader) refuse(t *Table, err error) error {
	var fault *Fault
	if errors.As(err, &fault) {
		return &binlog.SourceError{
			Reason: binlog.ReasonSnapshot, Detail: "table " + fault.Table + " " + fault.What, Hint: fault.Advice,
			Retry: true, // an ALTER TABLE can fix it
		}
	}
	if binlog.StatementWrong(err) {
		return &binlog.SourceError{
			Reason: binlog.ReasonSnapshot, Err: err, Detail: "cannot select the rows of table " + t.Name.String(),
			Hint: "correct snapshot.where and snapshot.order_by of the table", Retry: true,
		}
	}
	return fmt.Errorf("selecting the rows of table %s: %w", t.Name, err)
}
