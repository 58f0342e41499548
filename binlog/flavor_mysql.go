package binlog

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/mysql/servercheck"
)

// mysqlFlavor reads a MySQL server by GTID. Its state is Reader.gtids.
type mysqlFlavor struct{ reader *Reader }

func (mysqlFlavor) align(context.Context, *Conn, *Server) error { return nil }

// extraNumbers is never called: a GTID of MySQL covers no other numbers.
func (mysqlFlavor) extraNumbers() gtid.Range { return gtid.Range{} }

func (f mysqlFlavor) replaced(ctx context.Context, c *Conn, s *Server, report *servercheck.Report) (*gtid.Set, error) {
	return f.reader.reusedGTIDs(ctx, c, s, report)
}

func (f mysqlFlavor) otherEvent(ev *wire.Event) error {
	if ev.Type == event.TypeIncident {
		return f.reader.incidentHalt(ev.Body, f.reader.openGTID(), "")
	}
	return ev.Skip()
}

func (f mysqlFlavor) review(s *Server) error {
	d := &f.reader.dump
	return d.review.review(s, f.reader.gtids.seen, d.file, d.pos)
}

func (f mysqlFlavor) startDump(ctx context.Context, c *Conn, s *Server) (err error) {
	r := f.reader
	// A dump by GTID can leave out transactions without an error, so look for those first.
	if r.gtids.unreadFile, err = r.firstUnreadFile(ctx, c, s); err != nil {
		return err
	}
	anonymous, err := r.skippedAnonymous(ctx, c, s)
	if err != nil {
		return err
	}
	r.reportLoss(anonymous)
	r.retry.gtidsOff = false

	// The server sends every transaction that the request does not exclude. Less than the position is excluded to make the
	// dump start in an earlier file, or to have the sample sent again.
	exclude := r.gtids.seen
	r.gtids.resending = r.gtids.startFile != ""
	if r.gtids.resending {
		if exclude, err = r.positionForFile(ctx, c, s, r.gtids.startFile); err != nil {
			return err
		}
		r.gtids.startFile, r.gtids.unreadFile = "", ""
	}
	r.gtids.sample = r.sampleToResend(s)
	if r.gtids.sample.Micros != 0 && !r.gtids.resending {
		exclude = r.gtids.seen.Clone()
		exclude.Remove(r.gtids.sample.Last)
	}

	if err := r.prepareDump(c); err != nil {
		return err
	}
	return c.requestDump(r.serverID, exclude)
}

func (f mysqlFlavor) beginTx(ev *wire.Event) error {
	r := f.reader
	g := &r.gtids.lastGTIDEvent
	if err := g.Parse(ev.Type, ev.Body, &r.gtids.tags); err != nil {
		return fmt.Errorf("%w: %w", wire.ErrCorrupt, err)
	}
	if g.Anonymous {
		return r.halt(ReasonGTIDMode, "the binlog holds a transaction without GTID at "+r.coordinates(), hintAnonymous)
	}
	if r.current.open {
		return r.unexpectedEvent("transaction %s begins inside the previous one", g.GTID)
	}

	// Replication filters cannot affect the server's own transactions.
	if r.dump.gate != nil && g.GTID.UUID != r.dump.server.UUID {
		if err := r.dump.gate.admit(g.GTID); err != nil {
			return err
		}
	}

	r.noteStreaming()
	r.current.begin(g, ev.Timestamp)
	if g.ImmediateCommit == 0 { // MySQL 5.7: the header's time is reliable on the server that generated the GTID
		r.current.originalTime = g.GTID.UUID == r.dump.server.UUID && mysqlsession.IsMySQL57(r.dump.server.Version)
	}

	if r.gtids.sample.Micros != 0 && g.GTID == r.gtids.sample.Last {
		r.current.resent = true
		return r.compareSample()
	}
	r.current.resent = r.gtids.resending && r.gtids.seen.Contains(g.GTID)
	return nil
}

// requestDump sends COM_BINLOG_DUMP_GTID for all transactions outside the set. Its fields are: command u8, flags u16
// (2: heartbeats with 64-bit offsets), server id u32, file name length u32, offset u64, set length u32, set. A set
// without tags is sent in the plain encoding, which every server knows.
func (c *Conn) requestDump(serverID uint32, without *gtid.Set) error {
	b := append(make([]byte, 4), 0x1e, 2, 0) // after room for the packet header
	b = binary.LittleEndian.AppendUint32(b, serverID)
	b = binary.LittleEndian.AppendUint32(b, 0)
	b = binary.LittleEndian.AppendUint64(b, 4)
	set := without.Encode(nil)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(set)))
	if err := c.Send(append(b, set...)); err != nil {
		return fmt.Errorf("requesting the binlog: %w", err)
	}
	return c.Socket().SetDeadline(time.Time{}) // from here on the packet reader sets the deadlines
}
