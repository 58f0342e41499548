package binlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/binlogfile"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
)

// This file reads archived binlog files in place of a dump. Their events go through the same handlers as a server's,
// with two differences. Only the transactions that the server has purged are taken, because a copy from another server
// may hold transactions that this server never executed. And a damaged or foreign file does not halt the Reader at
// once: it is rejected, and another file may take its place.

// archiveDump is the file that the Reader reads in place of a dump.
type archiveDump struct {
	file   *archivedFile
	stream archiveStream
	close  func()

	skipping  bool // the current transaction is not one that the server has purged, so it is left out
	warned    bool // of a transaction that the server has not executed
	filtered  bool // the file has left out a transaction
	anonymous bool // a transaction without a GTID was left out
}

// errArchiveEnded ends a connection whose archive has nothing more. The next connect joins the server, or halts.
var errArchiveEnded = errors.New("source.binlog_dir has no further transaction")

// startArchive is startDump for a position whose next transactions the server has purged. It reports false if there
// are none.
func (r *Reader) startArchive(ctx context.Context, c *Conn, s *Server) (bool, error) {
	if c.Login().BinlogDir == "" {
		return false, nil
	}
	f, purged, err := r.findGapOrArchivedFile(ctx, c, s, r.gtids.seen)
	switch {
	case err != nil:
		return false, err
	case purged != nil && r.isScanner:
		return false, purged
	case purged != nil: // a policy has skipped the hole before this one, and the next attempt applies it again
		return false, errors.New(purged.Detail)
	case f == nil:
		return false, nil
	}
	if m, ok := r.flavor.(*mariaDBFlavor); ok {
		m.atStartup, m.torn = nil, Place{}
	}
	r.gtids.resending = true // a file is read from its head, which may lie before the position
	r.gtids.sample = Place{} // checkCommitTime compares the sample instead
	return true, r.openArchived(ctx, f, s)
}

// notInName matches what must not reach a statement or a terminal with the name of a file.
var notInName = regexp.MustCompile(`[^\w.+-]`)

// openArchived makes a file the source of events.
func (r *Reader) openArchived(ctx context.Context, f *archivedFile, s *Server) error {
	file, closeFile, err := f.Open()
	if err != nil {
		return fmt.Errorf("reading %q in source.binlog_dir: %w", f.Name, err)
	}
	// The checkpoint stores these coordinates. They must not name a file of the server, which may be another one.
	name := notInName.ReplaceAllString(f.Name, "_") + " (binlog_dir)"
	switch flavor := r.flavor.(type) {
	case *fileFlavor:
		name = serverBinlogName(s, f.Number)
		if flavor.next, err = offsetOf(name, wire.FileStart); err != nil {
			closeFile()
			return err
		}
		flavor.file = gtid.GTID{}
		r.addWithoutRows(wire.BytesBefore(flavor.next))
		f.trusted = true
	case *mariaDBFlavor:
		flavor.startAfter(flavor.withoutDeleted(f.Before))
	}
	r.dump.archive = &archiveDump{file: f, stream: archiveStream{ctx: ctx, file: file}, close: closeFile}
	r.dump.file = name
	r.dump.pos = wire.FileStart
	r.archive.last = f
	r.log.Info("reading a purged binlog from source.binlog_dir", "file", f.Name)
	r.reportLoss(f.unverifiedLoss)
	return nil
}

func (r *Reader) closeArchived() {
	if d := r.dump.archive; d != nil {
		d.close()
		r.dump.archive = nil
	}
}

// warningArchive is in Status.Warnings while the archive is read. It is no finding, because no row is at risk.
var warningArchive = problem.New(problem.SourceWarning,
	"MySQL has purged binlogs that the relay had not read, so the relay is reading their copies in source.binlog_dir",
	problem.Do("keep the files in source.binlog_dir until the relay has caught up"))

// readArchive is readEvents for an archive. It is a loop of its own, so that a dump pays nothing for the checks.
func (r *Reader) readArchive() (*Transaction, error) {
	for {
		if r.columns.lookupDue && !r.current.open {
			r.columns.lookUpDue()
		}
		if !r.current.open && r.shouldEmitPending() {
			return r.emitPending(), nil
		}
		if tx, err := r.archivedEvent(); tx != nil || err != nil {
			return tx, err
		}
	}
}

// archivedEvent handles the next event of the archive, or the end of its file.
func (r *Reader) archivedEvent() (tx *Transaction, err error) {
	d, ev := r.dump.archive, &r.buf.event
	if err = r.dump.packets.Next(ev); err == nil {
		r.dump.advance(&ev.Header)
		switch ev.Type {
		case event.TypeGTID, event.TypeGTIDTagged, event.TypeAnonymousGTID, event.TypeMariaDBGTID:
			err = r.beginArchived(ev)
		case event.TypeIncident:
			tx, err = r.archivedIncident(ev)
		default:
			if d.skipping {
				err = ev.Skip()
			} else {
				tx, err = r.handle(ev)
			}
		}
	}
	if err == nil {
		return tx, nil
	}
	if err = r.endArchived(r.unlessDamaged(err)); errors.Is(err, errArchiveEnded) {
		r.clearFailures() // no file is read twice, so this is progress
	}
	return nil, err
}

// beginArchived handles the first event of a transaction. Only what the server has purged is taken from the archive.
func (r *Reader) beginArchived(ev *wire.Event) error {
	d, a := r.dump.archive, &r.archive
	if !r.current.open && r.gtids.seen.ContainsSet(a.purged) {
		return errArchiveEnded
	}
	id, err := a.txID(ev)
	if err != nil {
		return fmt.Errorf("%w: %w", wire.ErrCorrupt, err)
	}
	if d.file.beforeReset && a.reissued.Contains(id) {
		return errBeforeReset
	}
	// An operator could not skip a halt at a transaction without a GTID, because a skip adds a GTID to the position. So
	// the transaction is left out with a possible loss. A scanner cannot report a loss, and halts instead.
	if ev.Type == event.TypeAnonymousGTID && a.kind == gtid.KindMySQL && !r.isScanner && !r.current.open {
		if !d.anonymous {
			r.reportLoss(anonymousLoss(r.dump.server, r.lastCommit()))
		}
		d.anonymous = true
		d.skipping = true
		return nil
	}
	d.skipping = id != (gtid.GTID{}) && !a.purged.Contains(id) && !r.current.open
	if d.skipping {
		if !d.warned && !r.dump.server.Executed.Contains(id) {
			d.warned = true
			r.log.Warn("leaving out archived transactions that the source has not executed",
				"file", d.file.Name, "first", id.String())
		}
		return nil
	}
	if _, err := r.handle(ev); err != nil {
		if f, ok := r.flavor.(*mariaDBFlavor); ok && errors.Is(err, errPositionNotLogged) {
			d.file.unlogged = f.mismatches[r.dump.server.UUID].gap
		}
		return err
	}
	return r.checkCommitTime(ev)
}

// reportFiltered reports a possible loss for a file that a replica with filters seems to have written, once for each
// file. Such a file leaves out so many transactions that nobody could skip a halt for each.
func (r *Reader) reportFiltered(d *archiveDump) {
	if !d.filtered {
		r.reportLoss(&loss.Loss{
			Reason: loss.Purged, From: r.lastCommit(),
			Detail: r.dump.file + " leaves out transactions, as a replica with filters does",
		})
	}
	d.filtered = true
}

// archivedIncident handles an incident, which normally halts the Reader. The exception is a MariaDB incident that
// follows the last purged transaction. It has no GTID, so the next connect would continue on the server, after the
// incident, and the halt would vanish unnoticed. A possible loss is reported instead.
func (r *Reader) archivedIncident(ev *wire.Event) (*Transaction, error) {
	a := &r.archive
	endsArchive := a.kind == gtid.KindMariaDB && !r.current.open && r.gtids.seen.ContainsSet(a.purged)
	if !endsArchive || r.isScanner {
		return r.handle(ev)
	}
	detail := "the server reports lost events in an incident at " + r.coordinates()
	r.log.Warn("the archive ends with an incident; continuing on the server", "detail", detail)
	r.reportLoss(&loss.Loss{Reason: loss.Skipped, Detail: detail})
	return nil, ev.Skip()
}

// txID returns the GTID in a transaction's first event; zero if it has none, or if only offsets count.
func (a *archive) txID(ev *wire.Event) (gtid.GTID, error) {
	switch {
	case a.kind == gtid.KindFile, ev.Type == event.TypeAnonymousGTID:
		return gtid.GTID{}, nil
	case ev.Type == event.TypeMariaDBGTID:
		head, err := event.ParseMariaDBGTID(ev.ServerID, ev.Body)
		return head.GTID, err
	}
	head, err := event.ParseGTID(ev.Type, ev.Body, nil)
	return head.GTID, err
}

// checkCommitTime compares the open transaction with the last one read. A reset or a restore reuses GTIDs and offsets.
func (r *Reader) checkCommitTime(ev *wire.Event) error {
	f, g, sample := r.dump.archive.file, &r.current, r.gtids.location
	precise := r.archive.kind != gtid.KindMariaDB && r.gtids.lastGTIDEvent.OriginalCommit != 0
	original := precise || ev.ServerID == f.ServerID || r.archive.kind == gtid.KindFile // not a replica's own time
	g.originalTime = g.originalTime && original

	// The file is foreign if it has the sample with another time, or a later GTID of the same server that committed more
	// than a second before the sample.
	isSample := g.gtid == sample.Last
	later := g.gtid.UUID == sample.Last.UUID && g.gtid.Tag == sample.Last.Tag && g.gtid.Number > sample.Last.Number
	committedTooEarly := later && precise && !g.resent && g.commitMicros < sample.Micros-1e6
	switch {
	case !original, !r.gtids.hasSample():
		// There are no times to compare.
	case f.trusted && !g.resent:
		// The file's history is already proved.
	case isSample && g.commitMicros == sample.Micros:
		f.trusted = true
	case isSample && g.gtid.UUID.String() != r.archive.group, // each member of a group times a view change itself
		committedTooEarly:
		return foreignBecause("its transaction %s committed at %s, but the relay has read a %s of %s",
			g.gtid, microsText(g.commitMicros), sample.Last, microsText(sample.Micros))
	}
	f.trusted = f.trusted || !g.resent
	return nil
}

// endArchived handles an error of the archive's stream. If that concerns only the file, it opens the next one and
// returns nil, or returns errArchiveEnded.
func (r *Reader) endArchived(err error) error {
	d, a := r.dump.archive, &r.archive
	f, ended := d.file, d.stream.err

	// The end of a file reaches the packet reader as a failed connection, and ended is the file's own reason.
	switch {
	case r.ctx.Err() != nil, d.stream.ctx.Err() != nil:
		return err
	case r.dump.packets.Failed && binlogfile.Inaccessible(ended):
		return fmt.Errorf("reading source.binlog_dir: %w", ended)
	case r.dump.packets.Failed && !errors.Is(ended, io.EOF):
		f.problem = ended
	case r.dump.packets.Failed && r.current.open:
		f.problem = fmt.Errorf("%w: it ends inside transaction %s", binlogfile.ErrDamaged, r.current.gtid)
	case r.dump.packets.Failed && d.warned && !f.trusted:
		f.problem = foreignBecause("the server has not executed its transactions")
	case r.dump.packets.Failed:
		a.finish(f, d.stream.file.End)
	case errors.Is(err, errForeign):
		f.problem = err
	case errors.Is(err, wire.ErrCorrupt) && !errors.Is(err, event.ErrNewer) && !errors.As(err, new(*wire.WindowError)):
		f.problem = fmt.Errorf("%w near offset %d: %v", binlogfile.ErrDamaged, r.dump.pos, err)
	default:
		return err
	}

	r.current.drop()
	if f.problem != nil && !errors.Is(f.problem, binlogfile.ErrCutOff) {
		r.log.Warn("cannot use a file in source.binlog_dir", "problem", f.Name+" "+f.problem.Error())
	}

	// After the file that precedes the server's oldest, the position continues at the head of the server's file.
	if a.kind == gtid.KindFile && f.end != nil && f.Number+1 == a.oldest.Number {
		if at, err := offsetOf(a.oldest.Name, wire.FileStart); err == nil {
			r.addWithoutRows(wire.BytesBefore(at))
		}
	}
	if r.gtids.seen.ContainsSet(a.purged) {
		return errArchiveEnded
	}

	r.closeArchived() // first, so that its decompressor is used again
	next, err := a.chooseNextFile(d.stream.ctx, &r.gtids)
	if next == nil {
		return cmp.Or(err, errArchiveEnded)
	}
	if err := r.openArchived(d.stream.ctx, next, r.dump.server); err != nil {
		return err
	}
	r.flushMetrics()
	r.dump.packets = wire.NewFilePackets(&r.dump.archive.stream, r.dump.packets.Buffer(), r.beforeRead)
	r.dump.bytesAtLastWait = 0
	return nil
}

// dryRunArchive reads Login.BinlogDir from a position until the server can continue, and returns the possible
// loss or the error that a Reader would meet on the way.
func (c *Conn) dryRunArchive(ctx context.Context, s *Server, from *gtid.Set, place Place) (*loss.Loss, error) {
	o := scanOptions(c.Login(), from)
	o.Place = place
	r, err := newScanner(o, scanTargets{})
	if err != nil {
		return nil, err
	}
	defer r.Close()
	for !r.gtids.seen.ContainsSet(s.Purged) {
		if _, err := r.Next(ctx); err != nil {
			return nil, fmt.Errorf("reading source.binlog_dir: %w", err)
		}
	}
	if unverified := r.archive.unverifiedLossBefore(r.gtids.seen); unverified != nil {
		return unverified, nil
	}
	return c.archivedAnonymous(ctx, s, r.gtids.location)
}
