package binlog

import (
	"cmp"
	"errors"
	"fmt"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/rowbuf"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/support/quote"
)

// readEvents handles events until there is a step to return.
func (r *Reader) readEvents() (*Transaction, error) {
	if r.dump.archive != nil {
		return r.readArchive()
	}
	for {
		if r.columns.lookupDue && !r.current.open {
			r.columns.lookUpDue()
		}
		if !r.current.open && !r.dump.announcedCaughtUp && r.caughtUp() {
			r.dump.announcedCaughtUp = true // without waiting for a heartbeat of an idle server
			return r.emitPending(), nil
		}
		if !r.current.open && r.pending.due() && (r.pending.count >= maxPending || !r.dump.packets.Ready()) {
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

// unlessDamaged returns the error that an event caused, unless that is a halt for a large event whose checksum turns
// out to be wrong. Such an event is read again.
func (r *Reader) unlessDamaged(err error) error {
	if _, halts := errors.AsType[*SourceError](err); halts && r.dump.packets.Unfinished() != nil {
		return cmp.Or(r.dump.packets.Unfinished().Skip(), err)
	}
	return err
}

// handle processes one event of the stream or of a payload. It returns a step for a heartbeat, and for the end of a
// transaction with rows.
func (r *Reader) handle(ev *wire.Event) (*Transaction, error) {
	if r.current.resent && ev.Type != event.TypeRotate && ev.Type != event.TypeFormatDescription {
		return nil, r.skipResentEvent(ev)
	}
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
	return &SourceError{Reason: reason, GTID: r.openGTID(), Detail: detail, Hint: hint}
}

func (r *Reader) requireTx(t event.Type) error {
	if !r.current.open {
		return r.unexpectedEvent("%s outside a transaction", t)
	}
	return nil
}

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
		r.current.drop() // a group that was cut off in the previous file is resent from its start
		if err := r.checkFirstFile(string(rot.File)); err != nil {
			return err
		}
	} else {
		r.dump.rotated, r.dump.nextFile = true, binlogNumber(string(rot.File))
	}
	r.dump.file, r.dump.pos = string(rot.File), rot.Position
	return nil
}

func (r *Reader) handleFormatDescription(ev *wire.Event) error {
	format, err := event.ParseFormatDescription(ev.Body)
	if err != nil {
		detail := fmt.Sprintf("binlog %s has an unknown format", r.dump.file)
		return &SourceError{Reason: ReasonUnsupportedServer, GTID: r.openGTID(), Detail: detail, Hint: hintNewer, Err: err}
	}
	r.watched.setFormat(format)
	return r.flavor.otherEvent(ev)
}

func (r *Reader) handleHeartbeat(ev *wire.Event) (*Transaction, error) {
	if ev.Type == event.TypeHeartbeatV2 {
		hb, err := event.ParseHeartbeat(ev.Header, ev.Body)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", wire.ErrCorrupt, err)
		}
		if string(hb.File) != r.dump.file {
			r.dump.file = string(hb.File)
		}
		r.dump.pos = hb.Position
	}
	r.noteStreaming()
	if r.current.open {
		return nil, nil
	}
	if r.reachedTarget() { // before that, the transaction that failed is still to come
		r.clearFailures()
	}
	before := r.dump.lastHeartbeat
	if err := r.unsent(); err != nil {
		return nil, err
	}
	if r.retry.spool != nil { // a step would end the halt
		return nil, nil
	}
	// The server also sends a heartbeat for the transactions that it skips. The sample follows that one.
	if r.gtids.sample.Micros != 0 && !r.gtids.resending && r.dump.lastHeartbeat != before {
		return nil, nil
	}
	return r.emitPending(), nil
}

// incidentHalt returns the halt for an INCIDENT. A skip names its transaction, or else its coordinates.
func (r *Reader) incidentHalt(body []byte, id, at string) error {
	inc, err := event.ParseIncident(body)
	if err != nil {
		return fmt.Errorf("%w: %w", wire.ErrCorrupt, err)
	}
	return &SourceError{
		Reason: ReasonIncident, GTID: id, At: at, Hint: hintInsertAgain,
		Detail: fmt.Sprintf("the server reports lost events: incident %d (%s) at %s",
			inc.Number, quote.Terminal(string(inc.Message)), r.coordinates()),
	}
}

func (r *Reader) commit(rows *rowbuf.Log) *Transaction {
	g := &r.current
	r.gtids.seen.Add(g.gtid)
	r.pending.add(single(g.gtid))
	if g.hasExtra {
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

// addExtraNumbers adds the other numbers of a wide group to the Reader's position, and returns them.
func (r *Reader) addExtraNumbers() gtid.Range {
	rest := r.flavor.extraNumbers()
	r.gtids.seen.AddRange(rest)
	return rest
}

// endTx closes the group and counts it for the next step.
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

// closeTx ends a completely read group. A new connection continues after it.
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

// emitPending returns the pending transactions as a step without rows.
func (r *Reader) emitPending() *Transaction {
	t := r.takePending()
	r.rowless.extend(t)
	return t
}

// takePending turns the pending transactions into the next step.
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

func (r *Reader) emitRows(rows *rowbuf.Log) *Transaction {
	t := r.takePending()
	r.rowless.reset()
	t.GTID = r.current.gtid
	t.HasRows, t.Alone = true, !r.current.changedNonOutbox
	t.Own = false
	t.GTIDText = t.GTID.AppendText(t.GTIDText)
	t.rows.start(rows)
	t.prepared = nil
	t.rowLimit, t.mysql57 = r.opts.RowLimit, r.watched.dialect.mysql57
	return t
}

// caughtUp reports whether the Reader is connected, has read everything executed at connect, and has no event buffered.
func (r *Reader) caughtUp() bool {
	return r.dump.packets != nil && !r.dump.packets.Ready() && r.reachedTarget()
}

// reachedTarget reports whether the Reader has read everything that the server had executed at connect.
func (r *Reader) reachedTarget() bool {
	if r.gtids.target != nil && r.gtids.seen.ContainsSet(r.gtids.target) {
		r.gtids.target = nil
	}
	return r.gtids.target == nil
}

var errUnfinished = errors.New("payload ends inside its transaction")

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
