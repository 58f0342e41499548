package binlog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/loss"
)

// TableName names a table as MySQL does, without quotes.
type TableName struct{ Schema, Name string }

func (t TableName) String() string { return t.Schema + "." + t.Name }

// Options configure a Reader.
type Options struct {
	Name      string   // the relay's name: the replica UUID and the default server id derive from it
	Login     Login    // Address is replaced by each of Addresses in turn
	Addresses []string // candidates, tried in order; a name that stands for several IP addresses is as many
	// Primary reads only a server that takes writes (read_only=OFF), and leaves one that stops to; else any server is read.
	Primary  bool
	ServerID uint32      // 0: derived from Name
	Tables   []TableName // watched tables, or patterns of them (TableName.IsPattern); the rows of all others are skipped
	Start    *gtid.Set   // what has been read and published already; the Reader keeps its own copy
	// Columns is what an earlier Reader remembered of the watched tables' columns at Start (see Reader.Columns); nil for nothing.
	Columns json.RawMessage
	// AssumeColumns names the columns of rows that halted the reader with ReasonColumnsUnknown. Each entry has the
	// form that the halt prints: "GTID schema.table(column, ...)".
	AssumeColumns []string
	// Servers is what an earlier Reader remembered about the servers (see Reader.Servers); nil for nothing.
	Servers json.RawMessage
	// Place is where an earlier Reader was; zero where that is not known. It helps to find and verify Start.
	Place     Place
	Heartbeat time.Duration

	// Own is the table in which the relay keeps its checkpoint, empty where it is elsewhere: steps that stand for nothing but writes to it say so.
	Own TableName

	// HaltOnCaseVariant halts at any insert into an unwatched table that Tables would match if case were ignored.
	HaltOnCaseVariant bool

	// AllowStatementWrites are unwatched tables, or patterns, that statement-format changes may target without a halt.
	AllowStatementWrites []TableName

	IgnoreStatementWrites bool // a statement-format change that may touch a watched schema is passed by, counted; else the reader stops
	SkipUnknownXA         bool // an XA COMMIT of a branch never seen is passed by, counted; else the reader stops
	// ContinueDiverged goes on without transactions that were read and that the server lacks (see Transaction.Lost); else the reader stops.
	// SkipGap goes on behind transactions that were not read and that the server has purged; else the reader stops. With several addresses, each is
	// tried before.
	ContinueDiverged, SkipGap bool
	// Gap is how many transactions before Start were given up since they were purged; it shows in the metric until the first comparison.
	Gap uint64

	Memory     int64  // bytes of open transactions kept in memory; beyond it they are spooled to disk
	RowLimit   int64  // largest row kept as a whole
	SpoolDir   string // a directory on a disk, not tmpfs
	SpoolLimit int64  // bytes of open transactions on disk

	// Lost, if not nil, reports that unread rows may be passed, before Next returns anything later. It must not block.
	Lost func(loss.Loss)
	// BeforeWait, if not nil, is called before every wait for the server: what the caller has gathered should go out now.
	BeforeWait func()
	// Linger is for how long the connection is left alone after a read that brought little: the next read takes at once what several transactions
	// have brought. It costs each of them that much latency at most, none after a silence, and nothing in a backlog, where reads bring much.
	Linger time.Duration
	// Allowed, if not nil, is asked before each dump: the server ends an older dump of the same name for a newer one, so whoever may not act
	// for the name must not ask for one. While it gives false, Next waits and asks again soon. It must not block.
	Allowed    func() bool
	Logger     *slog.Logger
	Registerer prometheus.Registerer // may be nil
}

// Reader reads committed transactions of watched tables from a MySQL server as a replica does. It connects by itself, and again after
// every failure that time can heal. One goroutine calls Next; Status may be called by any.
type Reader struct {
	o        Options
	log      *slog.Logger
	metrics  *metrics
	serverID uint32
	replica  gtid.UUID
	watched  watched
	ctx      context.Context // of the Next that runs

	own watched // the table of Options.Own

	columns columnTracker

	flavor  flavor
	retry   retryState
	dump    dumpState
	gtids   gtidState
	servers serverMemory
	health  health
	guard   guardState
	buf     buffers
	group   group
	xa      xaState
	pending pendingStep
	tx      Transaction // the step that Next returned last

	mu     sync.Mutex
	status Status
}

// Status is the state of the replication connection.
type Status struct {
	Connected  bool
	Address    string
	Login      Login // reaches the very server that is read, or was last
	ServerUUID gtid.UUID
	Since      time.Time // of the present state
	LastError  error     // why the last connection ended or could not be made; nil once the next one has given a whole transaction or a heartbeat
	// FailingSince is when the first of the failures came that no whole transaction and no heartbeat has followed since; zero without one. A
	// link that comes and goes without getting anywhere is Connected most of the time.
	FailingSince time.Time
	Searching    bool // connected, but the server has not sent anything new yet
	// LookingUpColumns is set while a new connection waits for the watched tables' columns, and so is not Connected
	// yet. The lookup reads all unread binlog for schema changes.
	LookingUpColumns bool

	// Warnings are the problems that the latest server checks found, each with its remedy. Do not modify the slice.
	Warnings []string
	// Stale says why the server receives no new transactions, such as stopped replication; empty if it does. The
	// server is still read because no better one is available, but reaching the end of its binlog proves nothing.
	Stale string
	// Idle qualifies Stale: the server is read-only and has no source, like a primary that was frozen to be drained.
	Idle bool
	// ReplicaDelay is how far the server lags behind its own source; 0 for a primary, or if it is unknown.
	ReplicaDelay time.Duration
}

const (
	bufferSize = 512 << 10
	// maxPending is how many groups without watched rows are gathered into one step at most.
	maxPending = 10_000
	// netWriteTimeout is how long the server keeps a stream that nobody reads, in seconds: back-pressure of an outage of Kafka is no dead link.
	netWriteTimeout = 3600
	// silentPeriods is after how many heartbeat periods without a packet a link counts as dead.
	silentPeriods = 3
	// firstReadTimeout is the first silence limit before anything new has come: no heartbeat is sent while the server searches its files.
	firstReadTimeout = 2 * time.Minute
	maxReadTimeout   = time.Hour
	minBackoff       = 50 * time.Millisecond
	// maxBackoff is small against a failover, whose end is noticed by the next attempt only.
	maxBackoff = 2 * time.Second
	maxCorrupt = 3
	// little is what a read brings at most, in bytes, for Options.Linger to follow it.
	lingerBytes = bufferSize / 8
	// allowedPause is between two questions whether a dump is allowed.
	allowedPause = 50 * time.Millisecond
)

// New checks the options. It connects to nothing.
func New(o Options) (*Reader, error) {
	if len(o.Addresses) == 0 || len(o.Tables) == 0 || o.Start == nil {
		return nil, errors.New("binlog: addresses, tables and start are required")
	}
	return newReader(o)
}

// newReader makes a Reader of checked options. It takes no tables at all, too.
func newReader(o Options) (*Reader, error) {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Heartbeat <= 0 {
		o.Heartbeat = 5 * time.Second
	}
	if o.BeforeWait == nil {
		o.BeforeWait = func() {}
	}
	if o.Lost == nil {
		o.Lost = func(loss.Loss) {}
	}
	if o.Allowed == nil {
		o.Allowed = func() bool { return true }
	}
	r := &Reader{
		o: o, log: o.Logger, metrics: newMetrics(o.Registerer), replica: ReplicaUUID(o.Name), serverID: o.ServerID,
		retry: newRetryState(&o),
		gtids: gtidState{seen: o.Start.Clone(), place: o.Place},
		xa:    xaState{branches: map[event.XABranch]*branch{}},
		buf:   buffers{mem: memory{limit: o.Memory}, spool: spool{dir: o.SpoolDir, limit: o.SpoolLimit}, size: bufferSize},
	}
	r.health.r, r.flavor = r, mysqlFlavor{r}
	if o.Start.Kind() == gtid.KindMySQL { // it may have changed over from file offsets
		r.gtids.seen = partOf(o.Start, gtid.KindMySQL)
	}
	if o.Gap > 0 {
		r.metrics.gap.Set(float64(o.Gap))
		r.metrics.givenUp.WithLabelValues("on_gap").Add(float64(o.Gap))
	}
	if r.serverID == 0 {
		r.serverID = serverID(o.Name)
	}
	r.watched = newWatched(o.Tables)
	if err := r.columns.open(r); err != nil {
		return nil, fmt.Errorf("binlog: %w", err)
	}
	if err := r.servers.load(o.Servers, checkOptions(o.Tables, o.Primary)); err != nil {
		return nil, fmt.Errorf("binlog: %w", err)
	}
	if o.Own != (TableName{}) {
		r.own = newWatched([]TableName{o.Own})
	}
	r.group.rows = r.buf.newLog()
	r.status = Status{Since: time.Now()}
	return r, nil
}

// Status returns the state of the replication connection.
func (r *Reader) Status() Status {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.status
}

func (r *Reader) setStatus(f func(*Status)) {
	r.mu.Lock()
	f(&r.status)
	r.mu.Unlock()
}

// Source returns the server being read and the place in its binlog; nil before the first connection. Same goroutine as Next.
func (r *Reader) Source() (s *Server, file string, pos uint64) {
	return r.dump.server, r.dump.file, r.dump.pos
}

// Columns gives what a Reader that starts at position p has to know of the watched tables' columns, nil where the binlog names them. p must not be
// before an earlier p. It may be called by any goroutine.
func (r *Reader) Columns(p *gtid.Set) (json.RawMessage, error) {
	r.columns.dropOffsets(p)
	return r.columns.stored(p)
}

// Close closes the connection and forgets open transactions. No Next may be running.
func (r *Reader) Close() error {
	r.disconnect(nil)
	r.group.rows.discard()
	r.xa.discard()
	r.buf.inflate.close()
	return nil
}

// Next blocks until it can return the next step, reconnecting as often as needed. It fails when ctx ends (promptly,
// even on a frozen server), with ErrFenced, with a *SourceError from the stream or from every address in a row, or with
// a permanent *ConnectError from every address before the first connect. After a *SourceError with Retry, Next may be
// called again.
//
// A connection ends with the ctx of the call that opened it, so calls should share one. A call with another ctx then
// reconnects and continues.
func (r *Reader) Next(ctx context.Context) (*Transaction, error) {
	r.ctx = ctx
	r.tx.rows.stop()
	r.xa.releaseLent()
	if !r.group.open {
		r.group.rows.reset() // the rows of the last step
	}
	if ctx.Err() != nil {
		r.disconnect(nil)
		return nil, ctx.Err()
	}
	if m := r.dump.monitor; m != nil && m.latest.Load() != nil {
		r.reviewDump()
	}
	for {
		if r.dump.pk == nil {
			if r.pending.due() {
				return r.emitStep(), nil
			}
			if err := r.connect(ctx); err != nil {
				return nil, err
			}
		}
		if r.pending.lost != nil {
			return r.emitStep(), nil
		}
		tx, err := r.read()
		if err == nil {
			if r.servers.Errant != nil && tx.HasRows {
				r.servers.sawRows(tx.GTID)
			}
			return tx, nil
		}
		if ctx.Err() != nil {
			r.disconnect(nil)
			return nil, ctx.Err()
		}
		err = r.classifyRead(err)
		r.describeUnread(err)
		r.disconnect(err)
		if isPermanent(err) && (r.columns.ahead != nil || !r.retry.noteRefusal(r.dump.server.Address, err)) {
			return nil, err
		}
	}
}

// lasting reports whether connecting again cannot help.
func isPermanent(err error) bool {
	var s *SourceError
	return errors.As(err, &s) || errors.Is(err, ErrFenced)
}

// judge decides what an error of the stream means.
func (r *Reader) classifyRead(err error) error {
	switch {
	case errors.Is(err, errSpoolFull):
		return &SourceError{Reason: ReasonSpoolFull, GTID: r.openGTID(), Err: err, Detail: "a transaction does not fit into the spool", Hint: "raise limits.spool or free space in limits.spool_dir"}
	case r.dump.pk.failed:
		return err
	case isTruncation(err) && r.noteTornFile():
		return fmt.Errorf("%w: %s", errTornFile, r.coordinates())
	case errors.Is(err, errCorrupt):
		r.retry.corrupt++
		if r.retry.corrupt < maxCorrupt {
			return err
		}
		return r.unreadable(err)
	case errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("the server ended the stream: %w", err)
	}
	return classify(err, r.dump.conn.login.At(), r.o.Login.User)
}

// unreadable is the error for bytes that were the same at each attempt. Only then is it sure that they are not damaged on their way.
func (r *Reader) unreadable(err error) *SourceError {
	e := &SourceError{
		Reason: ReasonCorrupt, GTID: r.openGTID(), Err: err,
		Hint: "check the file with mysqlbinlog --verify-binlog-checksum, and read from a server with intact binlogs",
		Detail: fmt.Sprintf("the binlog of %s cannot be read at %s:%d, %d times in a row",
			r.dump.conn.login.At(), r.dump.file, r.dump.pos, r.retry.corrupt),
	}
	var window *windowError
	switch {
	case errors.As(err, &window):
		e.Reason = ReasonCompression
		e.Hint = "set binlog_transaction_compression_level_zstd to 20 or lower on the server; " + hintInsertAgain
	case errors.Is(err, event.ErrNewer):
		e.Reason, e.Hint = ReasonUnknownEvent, hintNewer
	}
	return e
}

// openGTID names the open transaction; empty outside one.
func (r *Reader) openGTID() string {
	if !r.group.open {
		return ""
	}
	return r.group.gtid.String()
}

// progress notes that the stream has begun to give something new. It forgives no failure: what a connection fails at again and again may lie
// within the first transaction that it gives.
func (r *Reader) progress() {
	if r.dump.streaming {
		return
	}
	r.dump.streaming = true
	r.dump.pk.limit = silentPeriods * r.o.Heartbeat
	r.setStatus(func(s *Status) { s.Searching = false })
}

// forgive ends a row of failures: a transaction was read to its end, or the server has nothing to send.
func (r *Reader) clearFailures() {
	if r.retry.failures == 0 {
		return
	}
	r.retry.failures = 0
	r.setStatus(func(s *Status) { s.LastError, s.FailingSince = nil, time.Time{} })
}

// failed notes why a connection ended or could not be made.
func (s *Status) failed(err error) {
	s.LastError = err
	if err != nil && s.FailingSince.IsZero() {
		s.FailingSince = time.Now()
	}
}

func (r *Reader) disconnect(err error) {
	if r.dump.conn == nil {
		return
	}
	r.dump.conn.Close()
	if r.dump.monitor != nil {
		if why := r.dump.monitor.stop(); why != nil && err != nil {
			if err = why; !errors.Is(why, errOtherServer) { // that one can repeat at once, so it keeps the backoff
				r.retry.rotation.Restart()
			}
		}
		if errors.Is(err, errBetterServer) {
			r.retry.left = r.dump.server.UUID
		}
		r.dump.monitor, r.dump.gate = nil, nil
	}
	r.count()
	r.dump.conn, r.dump.pk = nil, nil
	r.group.drop()
	r.metrics.connected.Set(0)
	r.setStatus(func(s *Status) {
		s.Connected, s.Searching, s.Stale, s.Idle, s.Since = false, false, "", false, time.Now()
		s.failed(err)
	})
	if err != nil {
		r.log.Warn("source connection lost", "err", err)
	}
}

// pause waits before the next attempt to connect: nothing in the first round through the servers, then longer and longer before each, and in any
// case until it is allowed.
func (r *Reader) pause(ctx context.Context) error {
	r.retry.failures++
	if fresh, round := r.retry.rotation.Fresh(); fresh && round > 0 {
		if err := r.sleep(ctx, backoff.Delay(round, minBackoff, maxBackoff)); err != nil {
			return err
		}
	}
	for !r.o.Allowed() {
		if err := r.sleep(ctx, allowedPause); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// beforeRead is called before each wait for the server.
func (r *Reader) beforeRead() {
	r.o.BeforeWait()
	brought := r.dump.pk.bytes - r.dump.lingered
	r.dump.lingered = r.dump.pk.bytes
	if r.o.Linger > 0 && brought > 0 && brought <= lingerBytes {
		_ = backoff.Sleep(r.ctx, r.o.Linger) // the read sees the end of ctx
	}
}

func (r *Reader) sleep(ctx context.Context, d time.Duration) error {
	r.o.BeforeWait()
	return backoff.Sleep(ctx, d)
}
