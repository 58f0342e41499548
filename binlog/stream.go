package binlog

import (
	"cmp"
	"errors"
	"fmt"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/rowbuf"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// This file has the Reader's main loop, which turns the events of a dump (the stream that a server sends to a replica)
// into results of Next. The position must not pass unread rows unnoticed. So a transaction joins the position only at
// its last event, and an event that could hide rows halts the Reader unless a policy covers it.

// readEvents handles the events of the dump until there is a result for Next to return, or the connection ends.
func (r *Reader) readEvents() (*Transaction, error) {
	if r.dump.archive != nil {
		return r.readArchive()
	}

	for {
		// Columns are looked up as soon as DDL has made them unknown, because later DDL can make that impossible.
		if r.columns.lookupDue && !r.current.open {
			r.columns.lookUpDue()
		}

		// Report once that the connection has caught up. On an idle server, the caller would otherwise wait for a heartbeat.
		if !r.current.open && !r.dump.announcedCaughtUp && r.caughtUp() {
			r.dump.announcedCaughtUp = true
			return r.emitPending(), nil
		}

		// Transactions without watched rows are returned in batches, so that writes to other tables cost the caller little.
		if !r.current.open && r.shouldEmitPending() {
			return r.emitPending(), nil
		}

		ev := &r.buf.event
		if err := r.dump.packets.Next(ev); err != nil {
			return nil, err
		}
		r.dump.advance(&ev.Header)
		tx, err := r.handle(ev)
		if err != nil {
			return nil, r.unlessDamaged(err)
		}
		if tx != nil {
			return tx, nil
		}
	}
}

// shouldEmitPending reports whether transactions are pending, and either there are many or the next read may block.
func (r *Reader) shouldEmitPending() bool {
	return r.pending.due() && (r.pending.count >= maxPending || !r.dump.packets.Ready())
}

// unlessDamaged returns the error that an event caused. A large event is handled before its checksum has arrived, so a
// halt may be due to damaged bytes. If the rest of the event shows that, the damage is returned, and the event is read
// again.
func (r *Reader) unlessDamaged(err error) error {
	if _, halts := errors.AsType[*SourceError](err); halts && r.dump.packets.Unfinished() != nil {
		return cmp.Or(r.dump.packets.Unfinished().Skip(), err)
	}
	return err
}

// handle processes one event of the dump or of a compressed transaction. It returns a result for Next at the end of a
// transaction with watched rows, and usually for a heartbeat. An outbox INSERT typically arrives as five events:
//
//	GTID        opens r.current
//	QUERY       BEGIN
//	TABLE_MAP   names the table, and so decides whether its rows are kept
//	WRITE_ROWS  is copied to r.current.rows without being decoded
//	XID         commits
func (r *Reader) handle(ev *wire.Event) (*Transaction, error) {
	if r.current.resent && ev.Type != event.TypeRotate && ev.Type != event.TypeFormatDescription {
		return nil, r.skipResentEvent(ev)
	}

	// These events can be larger than the read buffer. They are then streamed through ev.Big, and have no Body.
	switch ev.Type {
	case event.TypeTableMap:
		return nil, r.handleTableMap(ev)
	case event.TypeWriteRows, event.TypeWriteRowsV1, event.TypeUpdateRows, event.TypeUpdateRowsV1,
		event.TypeDeleteRows, event.TypeDeleteRowsV1, event.TypePartialUpdateRows:
		return nil, r.handleRows(ev)
	case event.TypeTransactionPayload:
		return r.handlePayload(ev)
	case event.TypeRowsQuery, event.TypeIgnorable, event.TypeIntVar, event.TypeRand, event.TypeUserVar, event.TypeStop,
		event.TypeAppendBlock, event.TypeBeginLoadQuery, event.TypeDeleteFile, event.TypeTransactionContext,
		event.TypeViewChange:
		return nil, ev.Skip()
	case event.TypeAnnotateRows, event.TypeBinlogCheckpoint, event.TypeMariaDBGTIDList, event.TypeStartEncryption,
		event.TypeMariaDBGTID, event.TypeQueryCompressed,
		event.TypeWriteRowsCompressed, event.TypeUpdateRowsCompressed, event.TypeDeleteRowsCompressed:
		return r.handleMariaDBEvent(ev)
	case event.TypePartialRowData:
		return nil, r.handleFragment(ev)
	case event.TypePreviousGTIDs:
		return nil, r.flavor.otherEvent(ev)
	case event.TypeQuery, event.TypeExecuteLoadQuery:
		return r.handleQuery(ev)
	}

	// A server never writes a large event of the types below, so their handlers can rely on Body.
	if ev.Big != nil {
		return nil, r.handleBigEvent(ev)
	}
	switch ev.Type {
	case event.TypeGTID, event.TypeGTIDTagged, event.TypeAnonymousGTID:
		return nil, r.flavor.beginTx(ev)
	case event.TypeXID:
		if err := r.requireTx(ev.Type); err != nil {
			return nil, err
		}
		return r.commit(r.current.rows), nil
	case event.TypeXAPrepare:
		return r.handleXAPrepare(ev.Body)
	case event.TypeRotate:
		return nil, r.handleRotate(ev)
	case event.TypeFormatDescription:
		return nil, r.handleFormatDescription(ev)
	case event.TypeHeartbeat, event.TypeHeartbeatV2:
		return r.handleHeartbeat(ev)
	case event.TypeIncident:
		return nil, r.flavor.otherEvent(ev)
	}
	return nil, r.unknownUnlessIgnorable(ev)
}

// handleBigEvent handles an event larger than the buffer, of a type that should never be that large.
func (r *Reader) handleBigEvent(ev *wire.Event) error {
	if ev.Type.Known() {
		return fmt.Errorf("%w: %s of %d bytes", wire.ErrCorrupt, ev.Type, ev.Size)
	}
	return r.unknownUnlessIgnorable(ev)
}

// unknownUnlessIgnorable halts at an event of an unknown type, which could contain rows, unless the server has flagged
// the event as safe to ignore.
func (r *Reader) unknownUnlessIgnorable(ev *wire.Event) error {
	if err := ev.Skip(); err != nil { // verify the checksum first, so that a damaged type is not reported as unknown
		return err
	}
	if ev.Flags&event.FlagIgnorable != 0 {
		return nil
	}
	detail := fmt.Sprintf("the binlog holds an event of unknown type %d (%s) at %s", ev.Type, ev.Type, r.coordinates())
	return r.halt(ReasonUnknownEvent, detail, hintNewer)
}

const (
	hintReport      = "report this as a bug, with the output of mysqlbinlog for that position"
	hintInsertAgain = "the relay cannot read these rows from the binlog, so keep them in the outbox table"
)

// coordinates returns the binlog file and offset of the last event, for messages.
func (r *Reader) coordinates() string { return fmt.Sprintf("%s:%d", r.dump.file, r.dump.pos) }

// unexpectedEvent returns the halt for a sequence of events that no known server writes.
func (r *Reader) unexpectedEvent(format string, args ...any) error {
	return r.halt(ReasonUnknownEvent, fmt.Sprintf(format, args...)+" at "+r.coordinates(), hintReport)
}

// halt returns a halt that names the open transaction, which is what the operator can skip.
func (r *Reader) halt(reason Reason, detail, hint string) error {
	return &SourceError{Reason: reason, GTID: r.openGTID(), Detail: detail, Steps: problem.Hint(hint)}
}

// requireTx returns a halt if an event of type t has arrived outside a transaction.
func (r *Reader) requireTx(t event.Type) error {
	if !r.current.open {
		return r.unexpectedEvent("%s outside a transaction", t)
	}
	return nil
}

// handleRotate follows the dump into another file. A real ROTATE is the last event of a file. An artificial one is in
// no file: the server sends it to announce the file that the dump enters.
func (r *Reader) handleRotate(ev *wire.Event) error {
	rot, err := event.ParseRotate(ev.Body)
	if err != nil {
		return fmt.Errorf("%w: %w", wire.ErrCorrupt, err)
	}

	if ev.Flags&event.FlagArtificial != 0 {
		r.reportUnlistedFiles(string(rot.File))
		if r.current.open && r.noteTornFile() {
			return errTornFile
		}
		r.current.drop() // a transaction that was cut off in the previous file is resent from its start
		if err := r.checkFirstFile(string(rot.File)); err != nil {
			return err
		}
	} else {
		r.dump.rotated = true
		r.dump.nextFile = binlogNumber(string(rot.File))
	}
	r.dump.file, r.dump.pos = string(rot.File), rot.Position
	return nil
}

func (r *Reader) handleFormatDescription(ev *wire.Event) error {
	format, err := event.ParseFormatDescription(ev.Body)
	if err != nil {
		detail := fmt.Sprintf("binlog %s has an unknown format", r.dump.file)
		return &SourceError{
			Reason: ReasonUnsupportedServer, GTID: r.openGTID(), Detail: detail, Steps: problem.Hint(hintNewer), Err: err,
		}
	}
	r.watched.setFormat(format)
	return r.flavor.otherEvent(ev)
}

// handleHeartbeat returns a result between transactions, so that the caller learns that an idle server is still there.
func (r *Reader) handleHeartbeat(ev *wire.Event) (*Transaction, error) {
	if ev.Type == event.TypeHeartbeatV2 {
		hb, err := event.ParseHeartbeat(ev.Header, ev.Body)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", wire.ErrCorrupt, err)
		}
		// Comparing first saves an allocation while the file stays the same.
		if string(hb.File) != r.dump.file {
			r.dump.file = string(hb.File)
		}
		r.dump.pos = hb.Position
	}

	r.noteStreaming()
	if r.current.open {
		return nil, nil
	}
	// An idle server counts as a recovery only after the backlog, which may still hold the transaction that failed.
	if r.reachedTarget() {
		r.clearFailures()
	}

	// Two heartbeats at the same coordinates mean that the server has nothing more to send.
	here := Place{Server: r.dump.server.UUID, File: r.dump.file, Position: r.dump.pos}
	idle := here == r.dump.lastHeartbeat
	r.dump.lastHeartbeat = here
	if idle {
		if err := r.checkAllSent(); err != nil {
			return nil, err
		}
	}

	// The Reader has halted because the spool's disk was full, and is trying the same transaction again. Any result of
	// Next tells the caller that the halt is over, so a mere heartbeat must not produce one.
	if r.retry.spool != nil {
		return nil, nil
	}

	// The dump has asked for the sample, which is the last transaction read, to verify its commit time (see Place). The
	// server first sends a heartbeat for the earlier transactions, which it skips. A result for that heartbeat would
	// report CaughtUp before the sample was verified.
	awaitsSample := r.gtids.sample.Micros != 0 && !r.gtids.resending
	if awaitsSample && !idle {
		return nil, nil
	}
	return r.emitPending(), nil
}

// incidentHalt returns the halt for an INCIDENT, with which a server reports that changes are missing from its binlog.
// The operator skips it by id, which is its transaction, or by the coordinates in at if it has no transaction.
func (r *Reader) incidentHalt(body []byte, id, at string) error {
	inc, err := event.ParseIncident(body)
	if err != nil {
		return fmt.Errorf("%w: %w", wire.ErrCorrupt, err)
	}
	return &SourceError{
		Reason: ReasonIncident, GTID: id, At: at, Steps: problem.Hint(hintInsertAgain),
		Detail: fmt.Sprintf("the server reports lost events: incident %d (%s) at %s",
			inc.Number, quote.Terminal(string(inc.Message)), r.coordinates()),
	}
}

// commit ends the open transaction and adds it to the position. It returns the result for Next if there are rows.
// Otherwise it returns nil, and the transaction waits in r.pending. A rollback ends here too, because it has a GTID.
func (r *Reader) commit(rows *rowbuf.Log) *Transaction {
	g := &r.current
	r.gtids.seen.Add(g.gtid)
	r.pending.add(single(g.gtid))
	// With file offsets or on MariaDB, the position would otherwise keep a hole that looks like an unread transaction.
	if g.hasExtraNumbers {
		r.pending.add(r.addExtraNumbers())
	}
	if g.updates != nil {
		r.takeUpdates().Commit(g.gtid)
	}

	r.endTx()
	if rows.Len() == 0 {
		return nil
	}
	return r.emitRows(rows)
}

// addExtraNumbers adds flavor.extraNumbers to the Reader's position, and returns them.
func (r *Reader) addExtraNumbers() gtid.Range {
	rest := r.flavor.extraNumbers()
	r.gtids.seen.AddRange(rest)
	return rest
}

// endTx counts the open transaction for the next result, makes it the sample (see Place), and closes it.
func (r *Reader) endTx() {
	r.pending.count++
	if r.current.wroteOwn && !r.current.wroteOthers {
		r.pending.own++
	}
	r.pending.micros = r.current.commitMicros

	r.gtids.location.Last, r.gtids.location.Micros = r.current.gtid, r.current.commitMicros
	if !r.current.originalTime { // replicas disagree on the time, so it cannot reveal a reused GTID
		r.gtids.location.Last, r.gtids.location.Micros = gtid.GTID{}, 0
	}
	r.closeTx()
}

// closeTx ends a transaction that was read in full, so that a new connection continues after it. That is progress, so
// the counts of failures start again.
func (r *Reader) closeTx() {
	r.current.open = false
	r.noteCoordinates()
	r.current.maps = r.current.maps[:0]
	r.retry.corrupt = 0
	r.clearFailures()
	r.pending.uncounted++
}

// noteCoordinates records the dump's coordinates as those after which a new connection continues.
func (r *Reader) noteCoordinates() {
	place := &r.gtids.location
	place.Server, place.File, place.Position = r.dump.server.UUID, r.dump.file, r.dump.pos
}

// emitPending returns the pending transactions as a result without rows.
func (r *Reader) emitPending() *Transaction {
	t := r.takePending()
	r.rowless.extend(t)
	return t
}

// takePending moves the pending transactions into r.result, and clears what is left of the previous result's rows.
func (r *Reader) takePending() *Transaction {
	t := &r.result
	r.pending.moveTo(t)
	t.GTID = gtid.GTID{}
	t.GTIDText = t.GTIDText[:0]
	t.HasRows, t.Alone = false, false
	t.rows.stop()
	t.File, t.Position = r.dump.file, r.dump.pos
	t.Last = r.gtids.location.Last
	t.CaughtUp = r.caughtUp()
	r.flushMetrics()
	return t
}

// flushMetrics adds what was read since its last call to the metrics.
func (r *Reader) flushMetrics() {
	if r.dump.packets != nil {
		r.metrics.readBytes.Add(float64(r.dump.packets.Bytes - r.dump.packets.Counted))
		r.dump.packets.Counted = r.dump.packets.Bytes
	}
	r.metrics.transactions.Add(float64(r.pending.uncounted))
	r.pending.uncounted = 0
}

// emitRows returns the pending transactions as a result, with the rows of the one that has just committed.
func (r *Reader) emitRows(rows *rowbuf.Log) *Transaction {
	t := r.takePending()
	// This transaction has rows, so the run of transactions without rows starts again.
	r.rowless.reset()
	t.GTID = r.current.gtid
	t.HasRows, t.Alone = true, !r.current.changedNonOutbox
	t.Own = false
	t.GTIDText = t.GTID.AppendText(t.GTIDText)
	t.rows.start(rows)
	t.prepared = nil
	t.rowLimit = r.opts.RowLimit
	t.mysql57 = r.watched.dialect.mysql57
	return t
}

// caughtUp reports whether the Reader is connected, has read everything executed at connect, and has no event buffered.
func (r *Reader) caughtUp() bool {
	return r.dump.packets != nil && !r.dump.packets.Ready() && r.reachedTarget()
}

// reachedTarget reports whether the Reader has read everything that the server had executed at connect. Once that is
// so, it clears the target, so that later calls need not compare the sets.
func (r *Reader) reachedTarget() bool {
	if r.gtids.target != nil && r.gtids.seen.ContainsSet(r.gtids.target) {
		r.gtids.target = nil
	}
	return r.gtids.target == nil
}

// buffers is the memory and disk space that the Reader reuses from event to event.
type buffers struct {
	size     int        // of the connection's read buffer
	event    wire.Event // the event being handled
	mem      rowbuf.Memory
	spool    rowbuf.Spool
	inflate  *wire.Inflater
	scratch  []byte
	rowsHead [wire.RowsHeadSize]byte // of a large row event
	splitter event.Splitter
	updates  updateBuffers
}

func (b *buffers) newLog() *rowbuf.Log { return rowbuf.NewLog(&b.mem, &b.spool) }
