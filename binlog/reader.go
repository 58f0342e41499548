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
	"outbox-relay/binlog/internal/rowbuf"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
)

// Options configure a Reader.
type Options struct {
	Hooks

	Name      string          // the relay's name: the replica UUID and the default server id derive from it
	Login     mysqlconn.Login // Address is replaced by each of Addresses in turn
	Addresses []string        // tried in order; each IP address of a host name counts as a server
	// Primary reads only a writable server (read_only=OFF), and leaves one that becomes read-only.
	Primary  bool
	ServerID uint32              // 0 derives it from Name
	Tables   []catalog.TableName // watched tables or patterns (see TableName.IsPattern); all other rows are skipped
	Start    *gtid.Set           // the transactions already published; the Reader copies it
	// AssumeColumns names the columns of rows that halted the reader with ReasonColumnsUnknown. Each entry has the
	// form that the halt prints: "GTID schema.table(column, ...)".
	AssumeColumns []string
	Heartbeat     time.Duration

	// Own is the table that holds the relay's checkpoint, if there is one. See Transaction.Own.
	Own catalog.TableName

	// Deletes also returns deleted rows, except very large ones. See Transaction.RowDeleted. They count in Row.Number.
	Deletes bool

	// HaltOnCaseVariant halts at any insert into an unwatched table that Tables would match if case were ignored.
	HaltOnCaseVariant bool

	// AllowStatementWrites are unwatched tables, or patterns, that statement-format changes may target without a halt.
	AllowStatementWrites []catalog.TableName

	// These policies continue where the Reader would otherwise halt.
	IgnoreStatementWrites bool // count and skip a statement-format change that may have written a watched table
	SkipUnknownXA         bool // count and skip the XA COMMIT of a branch whose PREPARE was not read
	// ContinueDiverged continues without transactions that were read and that the server lacks (see Transaction.Lost).
	// SkipGap continues after unread transactions that the server has purged. Both try every other address first.
	ContinueDiverged, SkipGap bool

	Memory     int64  // bytes of open transactions kept in memory; more are spooled to disk
	RowLimit   int64  // size in bytes of the largest row that is kept whole
	SpoolDir   string // a directory on a disk, not tmpfs
	SpoolLimit int64  // bytes of open transactions on disk

	// Linger is the pause after a small read, which lets the next read return several transactions. It adds at most
	// that much latency, and none after an idle period or during a backlog, when reads are large.
	Linger     time.Duration
	Logger     *slog.Logger
	Registerer prometheus.Registerer // may be nil
}

// Reader reads committed transactions of watched tables from a MySQL server, as a replica does. It connects on demand
// and reconnects after transient errors. Only one goroutine may call Next; any may call Status.
type Reader struct {
	opts     Options
	log      *slog.Logger
	metrics  *metrics
	serverID uint32
	replica  gtid.UUID
	watched  watched
	ctx      context.Context // of the current call to Next

	own watched // the table of Options.Own

	isScanner bool // the Reader only searches the binlog; see scanner
	inserted  bool // see scanPoint.inserted

	columns  columnTracker
	catchUps []CatchUp // of watched tables

	flavor      flavor
	retry       retryState
	dump        dumpState
	archive     archive
	gtids       gtidState
	servers     serverMemory
	rowless     rowlessTail
	health      health
	tableChecks tableCheckState
	buf         buffers
	current     currentTx
	xa          xaState
	pending     pendingResult
	result      Transaction // what Next returned last; reused by every call
	updates     uint64      // see Updates

	// mu guards status and health.labels. Apart from these, other goroutines use only the options, the logger, the
	// metrics, health, servers, rowless and the memory in columns. The last four have locks of their own.
	mu     sync.Mutex
	status Status
}

// Status is the state of the replication connection.
type Status struct {
	Connected  bool
	Address    string
	Login      mysqlconn.Login // reaches exactly the server being read, or last read
	ServerUUID gtid.UUID
	Since      time.Time // when Connected was last set
	// LastError is why the last connection ended or could not be made. It is cleared with FailingSince.
	LastError error
	// FailingSince is the time of the first failure since the last new transaction or idle heartbeat, or zero.
	// Connected does not replace it: a connection that keeps failing without progress is up most of the time.
	FailingSince time.Time
	Searching    bool // connected, but the server has not sent anything new yet
	// LookingUpColumns is set while a new connection waits for the watched tables' columns, and so is not Connected
	// yet. The lookup reads all unread binlog for schema changes.
	LookingUpColumns bool

	// Warnings are the problems that the latest server checks found, each with its remedy. Do not modify the slice.
	Warnings []problem.Problem
	// Stale says why the server receives no new transactions, such as stopped replication; nil if it does. The
	// server is still read because no better one is available, but reaching the end of its binlog proves nothing.
	Stale *problem.Problem
	// Idle qualifies Stale: the server is read-only and has no source, like a former primary that is being drained.
	Idle bool
	// ReplicaDelay is how far the server lags behind its own source; 0 for a primary, or if it is unknown.
	ReplicaDelay time.Duration
}

const (
	bufferSize = 512 << 10
	// maxPending is how many transactions without watched rows Next collects before it returns them, even though more
	// events are buffered. It keeps the checkpoint moving during a backlog of other tables' writes.
	maxPending = 10_000
	// netWriteTimeout is how many seconds the server keeps a stream that is not read. It is long, so that back-pressure
	// during a Kafka outage is not taken for a dead connection.
	netWriteTimeout = 3600
	// silentPeriods is the number of heartbeat periods without a packet after which a connection counts as dead.
	silentPeriods = 3
	// firstReadTimeout applies until something new arrives: the server sends no heartbeat while it searches its files.
	firstReadTimeout = 2 * time.Minute
	maxReadTimeout   = time.Hour
	minBackoff       = 50 * time.Millisecond
	// maxBackoff is short compared with a failover, since only the next attempt notices its end.
	maxBackoff = 2 * time.Second
	// maxCorrupt is how many connections in a row must meet damaged bytes before the Reader halts.
	maxCorrupt = 3
	// lingerBytes is the size of the largest read that Options.Linger follows.
	lingerBytes = bufferSize / 8
	// allowedPause is the interval between calls to Options.Allowed.
	allowedPause = 50 * time.Millisecond
)

// New validates the options and returns a Reader. It does not connect.
func New(o Options) (*Reader, error) {
	nothingToWatch := len(o.Tables) == 0 && o.SchemaChanged == nil
	if len(o.Addresses) == 0 || nothingToWatch || o.Start == nil {
		return nil, errors.New("binlog: addresses, tables and start are required")
	}
	return newReader(o)
}

// newReader is New without the check for required options, so Tables may be empty.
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

	o.OtherOutboxes = unwatchedOutboxes(&o)
	r := &Reader{
		opts: o, log: o.Logger, metrics: newMetrics(o.Registerer), replica: ReplicaUUID(o.Name), serverID: o.ServerID,
		retry: newRetryState(&o),
		gtids: gtidState{seen: o.Start.Clone(), location: o.Place},
		xa:    xaState{branches: map[event.XABranch]*branch{}},
		buf:   buffers{mem: rowbuf.Memory{Limit: o.Memory}, size: bufferSize},
	}
	r.health.reader, r.health.moveInterval = r, mysqlconn.MoveInterval
	r.flavor = mysqlFlavor{r}
	r.buf.spool = rowbuf.Spool{Dir: o.SpoolDir, Limit: o.SpoolLimit, Reserve: o.ReserveSpool}

	// A position that has changed over from file offsets to GTIDs may still contain the offsets.
	if o.Start.Kind() == gtid.KindMySQL {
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
	r.rowless.set = gtid.Intersect(o.Start, r.servers.Rowless)
	if o.Own != (catalog.TableName{}) {
		r.own = newWatched([]catalog.TableName{o.Own})
	}

	r.current.rows = r.buf.newLog()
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

// Source returns the server being read and the coordinates in its binlog. s is nil before the first connection. Call it
// only from the goroutine that calls Next. With Login.BinlogDir, s.Purged holds only what the Reader has skipped.
func (r *Reader) Source() (s *Server, file string, pos uint64) {
	return r.dump.shown, r.dump.file, r.dump.pos
}

// Updates returns the number of UPDATE events and schema changes of watched tables so far. Only the caller of Next may
// call it.
func (r *Reader) Updates() uint64 { return r.updates }

// Columns returns the Options.Columns for a Reader that starts at position p, or nil if the binlog names the columns. p
// must not precede the p of an earlier call. Any goroutine may call it.
func (r *Reader) Columns(p *gtid.Set) (json.RawMessage, error) {
	// Once p has changed over to GTIDs, its text no longer contains file offsets.
	if p.Kind() != gtid.KindFile && !partOf(p, gtid.KindFile).IsEmpty() {
		r.columns.DropOffsets()
	}
	return r.columns.Stored(p)
}

// Close closes the connection and discards open transactions. It must not be called during Next.
func (r *Reader) Close() error {
	r.disconnect(nil)
	r.current.rows.Discard()
	r.xa.discard()
	r.buf.inflate.Close()
	return nil
}

// Next blocks until it has something to report, and reconnects as often as needed. Its result is one of these:
//   - A committed transaction with rows of watched tables (HasRows). The result also covers the transactions without
//     such rows that were read since the previous result.
//   - Only transactions without watched rows. They let the checkpoint of an idle outbox follow a busy server.
//   - No transaction. The result then only reports CaughtUp or Lost, or passes on a heartbeat.
//
// Next fails when ctx ends (promptly, even if the server hangs), with ErrFenced, with a *SourceError from the stream or
// from every address in a row, or with a permanent *ConnectError from every address before the first connect. After a
// *SourceError with Retry or a *ConnectError, Next may be called again.
//
// A connection ends with the ctx of the call that opened it, so calls should share one. A call with another ctx then
// reconnects and continues.
func (r *Reader) Next(ctx context.Context) (*Transaction, error) {
	r.ctx = ctx

	// The caller has finished with the previous result, so the memory of its rows can be reused.
	r.result.rows.stop()
	r.xa.releaseReturned()
	if !r.current.open {
		r.current.rows.Reset()
	}

	if ctx.Err() != nil {
		r.disconnect(nil)
		return nil, ctx.Err()
	}

	// Only this goroutine may read the position, so the monitor leaves the server's state here to be compared with it.
	if m := r.dump.monitor; m != nil && m.newState.Load() != nil {
		r.reviewDump()
	}

	for {
		if r.dump.packets == nil {
			// Return what the last connection has read first, because connecting may take long or end in a halt.
			if r.pending.due() {
				return r.emitPending(), nil
			}
			if r.retry.spool.persists(r.opts.SpoolDir) {
				return nil, r.retry.spool.halt
			}
			if err := r.connect(ctx); err != nil {
				return nil, err
			}
		}

		// The connect has removed transactions from the position. The caller must remove them too before the server sends new
		// transactions under the same GTIDs.
		if r.pending.lost != nil {
			return r.emitPending(), nil
		}

		tx, err := r.readEvents()
		if err == nil {
			// A replica's own transactions are assumed to have no outbox rows, so that a failover may lose them (errant
			// transactions). If this one is among them, the assumption was wrong for its server. Errant is usually nil unless a
			// replica has been read.
			if r.servers.Errant != nil && tx.HasRows {
				r.servers.unmarkErrant(tx.GTID)
			}
			return tx, nil
		}

		// The connection has ended. Unless the cause is permanent, the loop connects again.
		if ctx.Err() != nil {
			r.disconnect(nil)
			return nil, ctx.Err()
		}
		if errors.Is(err, errArchiveEnded) {
			r.disconnect(nil)
			continue
		}
		err = r.classifyRead(err)
		r.describeUnread(err)
		r.disconnect(err)
		r.noteSpoolFailure(err)

		// If this server refused the dump, another one may still serve it. connect halts once all of them have refused. A
		// scanner has only one server.
		if !isPermanent(err) {
			continue
		}
		if r.isScanner {
			return nil, err
		}
		if refused := r.retry.noteRefusal(r.dump.server.Address, err); !refused {
			return nil, err
		}
	}
}

// isPermanent reports whether reconnecting cannot help.
func isPermanent(err error) bool {
	return errors.As(err, new(*SourceError)) || errors.Is(err, ErrFenced)
}

// isPermanentConnectError reports whether a login failed for a reason that does not pass, such as a wrong password.
func isPermanentConnectError(err error) bool {
	c, ok := errors.AsType[*mysqlconn.ConnectError](err)
	return ok && c.Lasting()
}

// classifyRead turns an error of the stream into a permanent one if reconnecting cannot help.
func (r *Reader) classifyRead(err error) error {
	switch {
	case errors.Is(err, rowbuf.ErrSpoolFull):
		return &SourceError{
			Reason: ReasonSpoolFull, GTID: r.openGTID(), Err: err, Detail: "a transaction does not fit into the spool",
			Steps: problem.Hint("raise limits.spool, make sure that the disk of " + quote.Terminal(r.opts.SpoolDir) +
				" has that much free space, and restart"),
		}
	case errors.Is(err, rowbuf.ErrSpoolDisk):
		return r.spoolDiskHalt(err)
	// A broken connection leaves incomplete data, which is no sign of damage. ErrSpoolTaken is transient too.
	case r.dump.packets.Failed, errors.Is(err, rowbuf.ErrSpoolTaken):
		return err
	case isTruncation(err) && r.noteTornFile():
		return fmt.Errorf("%w: %s", errTornFile, r.coordinates())
	case errors.Is(err, wire.ErrCorrupt):
		// The bytes may have been damaged in transit, so they are requested again.
		r.retry.corrupt++
		if r.retry.corrupt < maxCorrupt {
			return err
		}
		return r.unreadableHalt(err)
	case errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("the server ended the stream: %w", err)
	}
	return classify(err, r.dump.conn.Login().At(), r.opts.Login.User)
}

// unreadableHalt returns the halt for bytes that failed on every attempt, which rules out damage in transit.
func (r *Reader) unreadableHalt(err error) *SourceError {
	e := &SourceError{
		Reason: ReasonCorrupt, GTID: r.openGTID(), Err: err,
		Steps: problem.Hint(
			"check the file with mysqlbinlog --verify-binlog-checksum, and point source.address at a server with " +
				"intact binlogs"),
		Detail: fmt.Sprintf("the binlog of %s cannot be read at %s:%d, %d times in a row",
			r.dump.conn.Login().At(), r.dump.file, r.dump.pos, r.retry.corrupt),
	}
	var window *wire.WindowError
	switch {
	case errors.As(err, &window):
		e.Reason = ReasonCompression
		e.Steps = problem.Hint(
			"set binlog_transaction_compression_level_zstd to 20 or lower on the server; " + hintInsertAgain)
	case errors.Is(err, event.ErrNewer):
		e.Reason, e.Steps = ReasonUnknownEvent, problem.Hint(hintNewer)
	}
	return e
}

// openGTID returns the GTID of the open transaction, or "".
func (r *Reader) openGTID() string {
	if !r.current.open {
		return ""
	}
	return r.current.gtid.String()
}

// noteStreaming notes that the stream has started to deliver something new. It does not clear failures, because every
// connection may fail inside its first transaction.
func (r *Reader) noteStreaming() {
	if r.dump.streaming {
		return
	}
	r.dump.streaming = true
	r.dump.packets.Timeout = silentPeriods * r.opts.Heartbeat
	r.setStatus(func(s *Status) { s.Searching = false })
}

// clearFailures is called when a transaction has been read to its end, or the server has nothing to send.
func (r *Reader) clearFailures() {
	if r.retry.failures == 0 {
		return
	}
	r.retry.failures = 0
	r.retry.spool = nil
	r.setStatus(func(s *Status) { s.LastError, s.FailingSince = nil, time.Time{} })
}

// noteFailure notes why a connection ended or could not be made.
func (s *Status) noteFailure(err error) {
	s.LastError = err
	if err != nil && s.FailingSince.IsZero() {
		s.FailingSince = time.Now()
	}
}

// disconnect ends the dump, if there is one, and drops the open transaction, which the next dump sends again in full.
// err is the failure that ended the dump, or nil if the Reader ends the dump by choice.
func (r *Reader) disconnect(err error) {
	if r.dump.conn == nil {
		return
	}
	if err != nil {
		mysqlconn.SessionBroke(r.opts.Login)
	}
	r.dump.conn.Close()
	r.closeArchived()

	// The monitor ends a dump by closing its socket. Its reason then says more than the failed read does.
	if r.dump.monitor != nil {
		if why := r.dump.monitor.stop(); why != nil && err != nil {
			err = why
			// Restarting the rotation also ends the backoff. ErrOtherServer can repeat at once, so it must keep the backoff.
			if !errors.Is(why, mysqlconn.ErrOtherServer) {
				r.retry.rotation.Restart()
			}
		}
		if errors.Is(err, errBetterServer) {
			r.retry.leftForBetter = r.dump.server.UUID
		}
		r.dump.monitor, r.dump.gate = nil, nil
	}

	r.flushMetrics()
	r.dump.conn, r.dump.packets = nil, nil
	r.current.drop()

	r.metrics.connected.Set(0)
	r.setStatus(func(s *Status) {
		s.Connected, s.Searching = false, false
		s.Stale, s.Idle = nil, false
		s.Since = time.Now()
		s.noteFailure(err)
	})
	if err != nil {
		r.log.Warn("source connection lost", "err", err)
	}
}

// waitToConnect waits before a connection attempt. It backs off before each round through the servers except the first,
// and then waits for Options.Allowed.
func (r *Reader) waitToConnect(ctx context.Context) error {
	r.retry.failures++
	if fresh, round := r.retry.rotation.Fresh(); fresh && round > 0 {
		if err := r.sleep(ctx, backoff.Delay(round, minBackoff, maxBackoff)); err != nil {
			return err
		}
	}

	for !r.opts.Allowed() {
		if err := r.sleep(ctx, allowedPause); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// beforeRead is called before each wait for the server.
func (r *Reader) beforeRead() {
	r.opts.BeforeWait()
	// The latest transaction cannot be the sample, so another time must be kept as the start of a possible gap.
	if !r.current.originalTime {
		r.offerReplicatedTime()
	}

	// After a small read, a short pause lets several transactions arrive, which then share one read and one flush.
	n := r.dump.packets.Bytes - r.dump.bytesAtLastWait
	r.dump.bytesAtLastWait = r.dump.packets.Bytes
	if r.opts.Linger > 0 && n > 0 && n <= lingerBytes {
		_ = backoff.Sleep(r.ctx, r.opts.Linger) // if ctx ends, the read fails
	}
}

// sleep pauses after it has let the caller flush its batch.
func (r *Reader) sleep(ctx context.Context, d time.Duration) error {
	r.opts.BeforeWait()
	return backoff.Sleep(ctx, d)
}
