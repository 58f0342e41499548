package snapshot

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/rowscan"
)

// Options configure a Reader. All but BeforeWait, TempDir and Logger are required.
type Options struct {
	Login     mysqlconn.Login // Address is replaced by each of Addresses in turn
	Addresses []string        // candidates, tried in order
	Tables    []Table         // how the tables of Progress are read; may be more
	Progress  *checkpoint.Snapshot
	// Position are transactions that a server must have executed: their rows are not read in the binlog.
	Position *gtid.Set
	// Primary reads no server that is read-only.
	Primary bool
	// ContinueDiverged reads a server too that lacks some of Position for good.
	ContinueDiverged bool
	RowLimit         int64  // largest row given as a whole
	BeforeWait       func() // called before a wait for the server: what was gathered goes out
	// TempDir takes the keys of a table whose order has no index, if they are many. Empty means the system's.
	TempDir string
	Logger  *slog.Logger
}

const (
	minBackoff = 50 * time.Millisecond
	maxBackoff = 5 * time.Second
	// stepRows and stepBytes bound a step: what is read again after a crash.
	stepRows  = 1000
	stepBytes = 1 << 20
	// sayInterval is how often progress is logged.
	sayInterval = 10 * time.Second
)

// Reader reads the rows of tables step by step. It connects by itself, and again after every failure that time can
// heal. One goroutine calls Next and what it gives; Status may be called by any.
type Reader struct {
	o   Options
	log *slog.Logger

	at        *checkpoint.Snapshot // what the steps so far come to
	tour      *binlog.Tour
	login     *mysqlconn.Login // of the server in use; nil after a failure
	conn      *mysqlconn.Conn
	types     rowscan.TypeConn
	failures  int         // in a row
	connected bool        // once
	filtered  []gtid.UUID // servers that were seen filtering a table
	plan      *rowscan.Plan
	scan      *rowscan.Scan // of the table that is being surveyed or read; may be nil
	surveyed  *rowscan.Scan // of the first table, until that is read; may be nil
	meter     rowscan.Meter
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
	// While a table is searched for the rows to read, Examined of about ToExamine rows are done, and the search will take
	// about SearchLeft. Otherwise all are 0.
	Examined, ToExamine int64
	SearchLeft          time.Duration

	search  search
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
	r := &Reader{o: o, log: o.Logger, at: o.Progress, rated: now}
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
	p := s.search.progress(r.meter.Progress())
	s.Examined, s.ToExamine, s.SearchLeft = p.Examined, p.Total, p.Left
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
	r.endScan()
	return nil
}

// Next returns the next step. It blocks until there is one, connecting for ever; it returns when ctx ends, with a
// *binlog.SourceError, which time cannot heal, or with a lasting *mysqlconn.ConnectError if every address gave one
// before the first connect. The step in which the progress has an end (Step.Progress) is the last one. All calls share
// one ctx.
func (r *Reader) Next(ctx context.Context) (*Step, error) {
	for {
		step, err := r.next(ctx)
		if err == nil {
			r.worked()
			return step, nil
		}
		if ctx.Err() != nil {
			r.disconnect(nil)
			r.endScan()
			return nil, ctx.Err()
		}
		if err := r.retry(ctx, err); err != nil {
			return nil, err
		}
	}
}

func (r *Reader) next(ctx context.Context) (*Step, error) {
	if r.chunk != nil && r.chunk.err != nil {
		return nil, r.chunk.err
	}
	if r.conn == nil {
		if err := r.connect(ctx); err != nil {
			return nil, err
		}
	}
	r.step.begin(r)
	if slices.ContainsFunc(r.at.Tables, unseen) {
		if err := r.survey(ctx); err != nil {
			return nil, err
		}
		r.step.end(r.at)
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
	// The transactions of a server that was asked before may be missing on this one: they are executed where they were
	// read.
	executed, err := (&binlog.Conn{Conn: r.conn}).Executed(ctx, askTimeout)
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
		text, err := r.conn.Query(ctx, askTimeout,
			fmt.Sprintf("SELECT TABLE_ROWS FROM information_schema.TABLES WHERE TABLE_SCHEMA = %s AND TABLE_NAME = %s",
				sqlname.Literal(name.Schema), sqlname.Literal(name.Name)))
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

func (r *Reader) set(at *checkpoint.Snapshot) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.at = at
	r.step.rows = 0
	r.tell()
}
