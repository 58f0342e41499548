package binlog

import (
	"context"
	"crypto/sha1"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
)

// ReplicaUUID derives a relay's replica UUID (version 5) from its name. When a dump starts, the server ends any older
// one with the same UUID. So the newest connection of a name always wins, even over the relay's own dead one.
func ReplicaUUID(name string) gtid.UUID {
	sum := sha1.Sum([]byte("outbox-relay replica " + name))
	var u gtid.UUID
	copy(u[:], sum[:])
	u[6] = u[6]&0x0f | 0x50
	u[8] = u[8]&0x3f | 0x80
	return u
}

// serverID derives a server id from the relay's name. The top bit keeps it clear of the small ids that users choose.
func serverID(name string) uint32 {
	h := fnv.New32a()
	h.Write([]byte(name))
	return h.Sum32() | 1<<31
}

// connect makes a replication connection, trying the servers in turn until one works.
func (r *Reader) connect(ctx context.Context) error {
	// After a dump that made progress, the addresses are tried from the first again.
	if r.retry.failures == 0 {
		r.retry.rotation.Restart()
	}
	clear(r.retry.fallbacks)

	for {
		if r.isScanner && r.retry.failures >= scanAttempts {
			return r.Status().LastError
		}
		if err := r.waitToConnect(ctx); err != nil {
			return err
		}

		l := r.retry.rotation.Next(ctx)
		delete(r.retry.fallbacks, l.At())
		err := r.connectTo(ctx, l)
		if err == nil {
			r.retry.rotation.Worked()
			clear(r.retry.missingEarlier)
			return nil
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if errors.Is(err, errNotAllowed) {
			// No server has failed, so start again without a backoff. waitToConnect waits until a dump is allowed.
			r.retry.failures = 0
			r.retry.rotation.Restart()
			continue
		}

		err = classify(err, l.At(), l.User)
		r.describeUnread(err)
		r.setStatus(func(s *Status) { s.noteFailure(err) })
		if errors.Is(err, ErrFenced) {
			return err
		}

		// A wrong password is permanent only before the first connect. Later it is more likely that a secret is being
		// rotated.
		loginRejected := !r.retry.everConnected && isPermanentConnectError(err)
		permanent := isPermanent(err) || loginRejected
		if err := r.retry.rotation.Failed(err, permanent); err != nil {
			if e, ok := errors.AsType[*SourceError](err); !ok || !e.Unconfirmed {
				r.retry.startOver()
			}
			return err
		}
		if r.retry.failures == 1 || r.retry.failures%10 == 0 {
			r.log.Warn("cannot read from the source; retrying", "err", err, "attempts", r.retry.failures)
		}
	}
}

// errNotAllowed ends a connection attempt while Options.Allowed returns false.
var errNotAllowed = errors.New("a dump is not allowed now")

// connectTo makes one attempt: it checks the server of l, requests the dump, and fills in r.dump.
func (r *Reader) connectTo(ctx context.Context, l mysqlconn.Login) error {
	c, err := Dial(ctx, l)
	if err != nil {
		return err
	}
	s, m, err := r.acceptServer(ctx, c)
	if err == nil {
		err = r.startDump(ctx, c, s)
	}
	if err != nil {
		defer c.Close()
		return c.explainRemovedFiles(ctx, err)
	}

	r.dump.conn = c
	r.retry.everConnected = true
	r.dump.streaming = false
	r.dump.lastHeartbeat = Place{}

	// A dump that may yet be refused or fail verification must not report CaughtUp before the server has responded.
	_, refusedBefore := r.retry.refusals[s.Address]
	r.dump.announcedCaughtUp = refusedBefore || r.gtids.sample.Micros != 0

	if d := r.dump.archive; d != nil {
		r.dump.packets = wire.NewFilePackets(&d.stream, make([]byte, r.buf.size), r.beforeRead)
		if m != nil {
			r.health.publish(m.server, m.report, m.tableFindings...)
			r.setStatus(func(s *Status) { s.Warnings = append(slices.Clip(s.Warnings), warningArchive) })
		}
	} else {
		r.dump.packets = wire.NewPackets(c.Stream(), r.buf.size, r.beforeRead)
		if m != nil {
			r.startMonitor(ctx, m)
		}
	}
	r.dump.bytesAtLastWait = 0
	r.dump.nextFile = 0

	// The limit doubles with each attempt, so that a server which needs long to search its files gets there in the end.
	r.dump.packets.Timeout = min(firstReadTimeout<<min(r.retry.failures-1, 10), maxReadTimeout)
	r.metrics.connects.Inc()

	// The columns are looked up before the status says Connected, because a relay counts as ready from then on. If it were
	// stopped before it had the columns, later DDL could make them impossible to find.
	r.columns.connected()
	if r.columns.lookupDue {
		r.setStatus(func(s *Status) { s.LookingUpColumns = true })
		r.columns.lookUpDue()
		r.setStatus(func(s *Status) { s.LookingUpColumns = false })
	}
	if ctx.Err() != nil {
		r.disconnect(nil)
		return ctx.Err()
	}

	r.metrics.connected.Set(1)
	r.setStatus(func(s *Status) {
		s.Connected, s.Searching = true, true
		s.Since = time.Now()
		s.Address, s.Login, s.ServerUUID = l.At(), l, r.dump.server.UUID
	})
	r.log.Info("source connected", "address", l.At(), "version", s.Version, "server_uuid", s.UUID.String())
	return nil
}

// acceptServer decides whether the server can be read from the Reader's position, and adjusts the position as far as
// the policies allow. It returns the monitor for the dump, not yet started; a scanner has none.
func (r *Reader) acceptServer(ctx context.Context, c *Conn) (*Server, *monitor, error) {
	if r.isScanner { // the Reader that started the scan checks the server
		s, err := c.Server(c.Login().At())
		if err == nil {
			err = r.chooseFlavor(ctx, c, s)
		}
		if err != nil {
			return nil, nil, err
		}
		return s, nil, c.HasExecuted(ctx, s, r.gtids.seen)
	}

	s, report, err := r.health.inspect(c)
	if err != nil {
		r.noteUnlogged(err)
		r.noteGTIDsOff(s, err)
		return nil, nil, err
	}
	if a, b, found := r.watched.caseDuplicates(); found && s.FoldCase {
		return nil, nil, &SourceError{
			Reason: ReasonTableNames, Steps: problem.Hint("spell the table's name the same way in all rules"),
			Detail: fmt.Sprintf("%s and %s are one table on the server at %s, which ignores case in table names",
				servercheck.Table(a), servercheck.Table(b), s.Address),
		}
	}
	tables, err := r.inspectTablesAtConnect(c, s, report)
	if err != nil {
		return nil, nil, err
	}
	instance, err := c.Instance(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("identifying the server at %s: %w", s.Address, err)
	}

	// The filter gate admits what the server had executed before its filters were checked. comparePosition may refresh
	// s.Executed, so the gate gets a copy from before that.
	checked := *s
	change, err := r.comparePosition(ctx, c, s, report)
	if err != nil {
		return nil, nil, err
	}
	if refusal := r.retry.refusedBy(s.Address); refusal != nil {
		return nil, nil, r.explainRefusal(ctx, c, refusal)
	}
	if err := r.retry.deferIfUnhealthy(s, report); err != nil {
		return nil, nil, err
	}

	// The server is accepted. The position has not changed up to here, because another server might have needed no change.
	r.reportDeferredLoss(s)
	r.applyPositionChange(s, change)
	r.recordPositionTime(ctx, c, s)
	if f, ok := r.flavor.(*mariaDBFlavor); ok {
		r.servers.tieTo(s)
		r.servers.setDeletedDomains(f.deleted)
	}

	// Clients do not normally write to a replica, so its own GTIDs count as errant until one of them has outbox rows. On a
	// Galera node that shares its GTIDs, s.UUID likewise has only the node's local writes.
	isReplica := report.Replica() && !s.hasLocalGTIDs()
	if isReplica || s.mariaDB.SharesGTIDs {
		mayHaveRows := r.gtids.seen
		if r.gtids.location == (Place{}) { // nothing has been read yet
			mayHaveRows = new(gtid.Set)
		}
		r.servers.markOwnAsErrant(s.UUID, mayHaveRows)
	}
	return s, &monitor{
		opts: &r.opts, memory: &r.servers, rowless: &r.rowless, health: &r.health,
		dump: c, server: &checked, instance: instance, report: report, tableFindings: tables,
	}, nil
}

func (r *Reader) startMonitor(ctx context.Context, m *monitor) {
	r.health.publish(m.server, m.report, m.tableFindings...)
	r.dump.monitor = m
	r.dump.review = dumpReview{previous: m.server}
	r.dump.gate = newFilterGate(m, r.opts.BeforeWait)

	// The Reader has come back to the server that it has just left, so the better one was unusable after all.
	if r.retry.leftForBetter == m.server.UUID {
		m.stayUntil = time.Now().Add(switchInterval)
	}
	r.retry.leftForBetter = gtid.UUID{}

	m.position.Store(r.gtids.seen.Clone())
	m.start(ctx)
}

// startDump sets up the session and requests the stream, unless the next transactions must come from the archive.
func (r *Reader) startDump(ctx context.Context, c *Conn, s *Server) error {
	archived, err := r.startArchive(ctx, c, s)
	if err == nil && !archived {
		err = r.flavor.startDump(ctx, c, s)
	}
	if err != nil {
		return err
	}

	if r.dump.server != nil && r.dump.server.UUID != s.UUID {
		r.log.Info("source is another server now", "server_uuid", s.UUID.String(), "before", r.dump.server.UUID.String())
	}
	r.dump.server, r.dump.shown = s, s
	if c.Login().BinlogDir != "" {
		// What the archive supplies is not lost, so Source shows only the skipped transactions as purged.
		shown := *s
		shown.Purged = r.gtids.skipped.Clone()
		r.dump.shown = &shown
	}

	r.watched.fold, r.own.fold = s.FoldCase, s.FoldCase
	r.gtids.target = s.Executed
	if r.gtids.seen.ContainsSet(r.gtids.target) {
		r.gtids.target = nil
	}
	return nil
}

// prepareDump must be called just before the request for the Reader's own dump.
func (r *Reader) prepareDump(c *Conn) error {
	if err := c.prepareDump(r.opts.Heartbeat, r.replica.String()); err != nil {
		return err
	}
	if !r.opts.Allowed() { // checked again: this process or the server may have been suspended while connecting
		return errNotAllowed
	}
	return nil
}

// prepareDump sets the session variables of a dump in both spellings: servers before 8.0.26 know only the older one.
func (c *Conn) prepareDump(heartbeat time.Duration, replicaUUID string) error {
	if err := c.Socket().SetDeadline(time.Now().Add(mysqlconn.DefaultTimeout)); err != nil {
		return err
	}
	statement := fmt.Sprintf("SET @source_binlog_checksum='CRC32', @master_binlog_checksum='CRC32', "+
		"@source_heartbeat_period=%[1]d, @master_heartbeat_period=%[1]d, net_write_timeout=%d",
		heartbeat.Nanoseconds(), netWriteTimeout)
	if c.MariaDB() {
		statement += ", @mariadb_slave_capability=4" // or GTID events arrive as BEGIN
	} else if replicaUUID != "" {
		statement += fmt.Sprintf(", @replica_uuid='%[1]s', @slave_uuid='%[1]s'", replicaUUID)
	}
	if _, err := c.Execute(statement); err != nil {
		return fmt.Errorf("setting up the dump session: %w", err)
	}
	return nil
}

// dumpState is the replication connection. The server and the coordinates stay set after it ends.
type dumpState struct {
	conn              *Conn
	packets           *wire.Packets // nil while not connected
	archive           *archiveDump  // set if packets reads a file; conn is then idle, and there is no monitor
	shown             *Server       // server, as Source returns it
	monitor           *monitor      // nil in a scanner
	gate              *filterGate   // nil if the server does not show its filters
	review            dumpReview
	server            *Server
	file              string
	pos               uint64
	nextFile          uint64 // the number of the file that should follow; 0 before the dump's first
	lastHeartbeat     Place  // coordinates of the last heartbeat; zero before the first
	rotated           bool   // the last file ended with a ROTATE event
	announcedCaughtUp bool   // the caller knows that this connection has caught up
	streaming         bool   // something new has arrived, so the short read timeout applies
	bytesAtLastWait   uint64 // bytes read when Options.Linger was last applied
}

// advance tracks the offset in the file. Offsets in event headers have 32 bits and wrap at 4 GiB; artificial events
// carry 0. The server may skip more than 4 GiB. The HEARTBEAT_V2 that follows then has the whole offset.
func (d *dumpState) advance(h *event.Header) {
	if h.LogPos == 0 || h.Flags&event.FlagArtificial != 0 {
		return
	}
	pos := d.pos&^0xffffffff | uint64(h.LogPos)
	if pos < d.pos {
		pos += 1 << 32
	}
	d.pos = pos
}
