package binlog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem/loss"
)

// fileFlavor reads one dump of a MySQL server by file and offset. The position holds the bytes that were read, and any
// GTIDs among them. A transaction is named by its GTID if it has one, so its name survives the change to GTIDs.
type fileFlavor struct {
	reader *Reader
	file   gtid.GTID // any offset of the current file
	next   gtid.GTID // the first byte of this dump that is not accounted for

	lastFile uint64 // the number of the newest file when the dump began
	allGTIDs bool   // the dump has passed the head of a file, so the position has every GTID before next
	gtidFile uint64 // the number of a file that was begun under gtid_mode=ON; 0 in other modes
}

var errFileOrder = errors.New("the dump continues in a file that does not follow the last one")

func (f *fileFlavor) align(ctx context.Context, c *Conn, s *Server) error {
	if err := c.readBinlogState(ctx, s); err != nil {
		return err
	}
	f.noteMode(s)
	s.Executed = partOf(f.reader.gtids.seen, gtid.KindMySQL) // only the offsets decide
	s.useOffsets()
	if binlogNumber(s.binlog.files[0].name) == 1 {
		s.Purged = new(gtid.Set)
	}
	return nil
}

// noteMode updates gtidFile. It relies on each change of gtid_mode starting a new file, and on the mode being read
// before the file.
func (f *fileFlavor) noteMode(s *Server) {
	if s.GTIDMode != gtidModeOn {
		f.gtidFile = 0
	} else if f.gtidFile == 0 {
		file, _ := s.binlog.end.Offset()
		f.gtidFile = binlogNumber(file)
	}
}

// replaced verifies the last transaction read. That reveals a reset within the second in which the file was begun.
func (f *fileFlavor) replaced(ctx context.Context, c *Conn, s *Server, _ *servercheck.Report) (*gtid.Set, error) {
	none, state := new(gtid.Set), &f.reader.gtids
	if !state.hasSample() || state.location.Last.UUID.Kind() != gtid.KindFile {
		return none, nil
	}
	name, offset := state.location.Last.Offset()
	if file, _ := s.binlog.numbered(binlogNumber(name)); offset >= uint64(min(file.size, math.MaxUint32)) {
		return none, nil
	}
	between, micros, err := c.inspectOffset(ctx, s, name, offset)
	timeDiffers := micros != 0 && micros != state.location.Micros
	if err == nil && (!between || timeDiffers) {
		err = resetError(s, state.seen, "it has another transaction at "+state.location.Last.String())
	}
	return none, err
}

func (f *fileFlavor) startDump(ctx context.Context, c *Conn, s *Server) error {
	r := f.reader
	at, ok := resumeOffset(r.gtids.seen)
	if !ok {
		at = s.binlog.first
		r.addWithoutRows(wire.BytesBefore(at))
	}
	executed, err := c.executedGTIDs(ctx, queryTimeout)
	if err != nil {
		return err
	}

	// The head of the file lists the earlier GTIDs, which a new position may lack. Under gtid_mode=ON an older file
	// must not be read from its head: the server refuses its transactions without GTID.
	file, offset := at.Offset()
	fromHead := r.gtids.location.File == "" && !r.gtids.seen.ContainsSet(executed)
	if f.gtidFile != 0 {
		fromHead = binlogNumber(file) >= f.gtidFile
	}
	if fromHead || offset > math.MaxUint32 { // a request has only 32 bits for the offset
		at, offset = at.WithOffset(wire.FileStart), wire.FileStart
	}
	f.next = at
	f.lastFile = binlogNumber(s.binlog.files[len(s.binlog.files)-1].name)
	if err := r.prepareDump(c); err != nil {
		return err
	}
	return c.requestDumpAt(r.serverID, file, offset)
}

// take returns the bytes from next up to an offset of the current file, and moves next there.
func (f *fileFlavor) take(offset uint64) gtid.Range {
	first := f.next.Number
	f.next = f.file.WithOffset(offset)
	return gtid.Range{UUID: f.next.UUID, Tag: f.next.Tag, First: first, Last: f.next.Number - 1}
}

// skipTo adds the bytes before an offset, which belong to no transaction, to the position.
func (f *fileFlavor) skipTo(offset uint64) {
	if f.file.WithOffset(offset).Number > f.next.Number {
		f.reader.addWithoutRows(setOf(f.take(offset)))
	}
}

func (f *fileFlavor) beginTx(ev *wire.Event) error {
	r, head := f.reader, &f.reader.gtids.lastGTIDEvent
	if err := head.Parse(ev.Type, ev.Body, &r.gtids.tags); err != nil {
		return fmt.Errorf("%w: %w", wire.ErrCorrupt, err)
	}
	if !r.current.open {
		f.skipTo(r.dump.pos - uint64(ev.Size))
	}

	// A transaction without a GTID is named by its first byte.
	start := f.next
	if head.Anonymous {
		head.GTID = start
	}
	if err := r.openTx(ev, head.GTID); err != nil {
		return err
	}
	r.current.hasExtraNumbers = true
	if head.Anonymous {
		r.current.originalTime = true // no other server has this name for it
	} else if r.gtids.seen.Contains(start) {
		r.current.resent = true
	}
	return nil
}

func (f *fileFlavor) extraNumbers() gtid.Range {
	bytes := f.take(f.reader.dump.pos)
	if f.reader.gtids.lastGTIDEvent.Anonymous {
		bytes.First++ // the first byte is the transaction's GTID
	}
	return bytes
}

func (f *fileFlavor) otherEvent(ev *wire.Event) (err error) {
	r := f.reader
	switch {
	case ev.Type == event.TypeIncident && r.current.open:
		return r.incidentHalt(ev.Body, r.openGTID(), "")
	case r.current.open:
		return r.unexpectedEvent("%s inside a transaction", ev.Type)
	case ev.Type == event.TypeFormatDescription:
		err = f.beginFile(ev.Timestamp)
	case ev.Type == event.TypePreviousGTIDs:
		err = f.previousGTIDs(ev)
	default:
		f.skipTo(r.dump.pos - uint64(ev.Size))
		if !r.gtids.seen.Contains(f.next) && !r.isScanner {
			err = r.incidentHalt(ev.Body, f.next.String(), "")
		}
	}
	if err == nil {
		f.skipTo(r.dump.pos)
	}
	return err
}

// beginFile verifies that the dump's new file follows the last one, and records the file's creation time in the
// position.
func (f *fileFlavor) beginFile(created uint32) error {
	r := f.reader
	at, err := offsetOf(r.dump.file, r.dump.pos)
	if err != nil {
		return err
	}
	if at.Tag != f.next.Tag || at.Number < f.next.Number {
		return errFileOrder
	}
	if f.file != (gtid.GTID{}) && !r.dump.rotated && binlogNumber(r.dump.file) > f.lastFile {
		return errFileOrder // the last file was not closed, and not by an earlier crash: a reset has removed it
	}
	if f.file != (gtid.GTID{}) && r.dump.rotated && r.watched.format.Created != 0 { // 0 after a mere rotation
		r.reportLoss(&loss.Loss{
			Reason: loss.Purged, From: r.lastCommit(),
			Detail: fmt.Sprintf("the server at %s rotated to %s, but created that file again at a start; "+
				"the first one was removed, unless it crashed while rotating", r.dump.server.Address, r.dump.file),
		})
	}

	f.file = at
	r.dump.rotated = false
	origin := gtid.Origin{Server: r.dump.server.UUID, File: uint32(binlogNumber(r.dump.file)), Created: created}
	if origin.File > r.gtids.seen.Origin().File {
		r.gtids.seen.AddRange(origin.Range())
		r.pending.add(origin.Range())
	}
	return nil
}

func (f *fileFlavor) previousGTIDs(ev *wire.Event) (err error) {
	body := ev.Body
	if ev.Big != nil {
		if body, err = io.ReadAll(io.LimitReader(ev.Big, maxTableMap)); err != nil {
			return err
		}
	}
	previous, err := event.ParsePreviousGTIDs(body)
	if err != nil {
		return fmt.Errorf("%w: %w", wire.ErrCorrupt, err)
	}
	if f.reader.dump.archive == nil {
		previous.AddSet(f.reader.dump.server.purgedGTIDs) // those of a restored backup are in no file
	}
	f.reader.addWithoutRows(previous)
	f.allGTIDs = true
	return nil
}

func (f *fileFlavor) review(s *Server) error {
	r := f.reader
	f.noteMode(s)
	if f.canChangeOver() {
		f.changeOver()
		return nil
	}
	if s.binlog == nil { // source.position is gtid, and the change is yet to come
		return nil
	}
	v := &r.dump.review
	v.previous = &Server{Executed: partOf(v.previous.Executed, gtid.KindFile)}
	now := &Server{Executed: wire.BytesBefore(s.binlog.end), Purged: wire.BytesBefore(s.binlog.first)}
	return v.review(now, partOf(r.gtids.seen, gtid.KindFile), r.dump.file, r.dump.pos)
}

// canChangeOver reports whether a dump by GTID would need no file that may hold transactions without one.
func (f *fileFlavor) canChangeOver() bool {
	reached := func(number int64) bool {
		file, _ := gtid.GTID{Number: number}.Offset()
		return binlogNumber(file) >= f.gtidFile
	}
	for _, b := range f.reader.xa.branches {
		for _, g := range b.prepared {
			if g.UUID.Kind() == gtid.KindFile && !reached(g.First) {
				return false
			}
		}
	}
	return f.gtidFile != 0 && f.allGTIDs && reached(f.next.Number) && !f.reader.gtids.seen.Contains(f.next)
}

// changeOver ends the dump, so that the next one is by GTID. The offsets are not removed from the caller's position,
// because the transactions that they name would then count as unread. Instead, that position gains every possible
// offset, and its text then omits them.
func (f *fileFlavor) changeOver() {
	r := f.reader
	r.pending.add(gtid.Range{UUID: f.next.UUID, Tag: f.next.Tag, First: 1, Last: gtid.MaxNumber})
	r.gtids.seen = partOf(r.gtids.seen, gtid.KindMySQL)
	r.noteCoordinates()
	if !r.gtids.hasSample() {
		r.gtids.location.Last, r.gtids.location.Micros = gtid.GTID{}, 0
	}
	r.log.Info("the source has gtid_mode=ON; the position is a GTID set from now on",
		"position", r.gtids.seen.String(), "before", f.next.String())
	r.disconnect(nil)
}
