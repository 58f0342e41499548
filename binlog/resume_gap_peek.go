package binlog

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/internal/wire"
)

const probeBufferSize = 64 << 10

// requestDumpAt sends COM_BINLOG_DUMP: command u8, offset u32, flags u16, server id u32, file name. A dump without a
// server id displaces no other, and ends at the end of the binlog.
func (c *Conn) requestDumpAt(serverID uint32, file string, offset uint64) error {
	const nonBlocking, wideHeartbeats = 1, 2
	var flags uint16
	if serverID == 0 {
		flags = nonBlocking
	} else if !c.mariaDB() { // there the flag asks for the text of statements
		flags = wideHeartbeats
	}
	b := append(make([]byte, 4), 0x12) // after room for the packet header
	b = binary.LittleEndian.AppendUint32(b, uint32(offset))
	b = binary.LittleEndian.AppendUint16(b, flags)
	b = binary.LittleEndian.AppendUint32(b, serverID)
	if err := c.base().Send(append(b, file...)); err != nil {
		return fmt.Errorf("requesting the binlog: %w", err)
	}
	return c.base().Socket().SetDeadline(time.Time{})
}

// readShortDump reads a short dump of s on a connection of its own, until visit returns false or the binlog ends.
func readShortDump(ctx context.Context, l Login, s *Server, request func(*Conn) error, visit func(*wire.Event) bool) error {
	c, err := redial(ctx, l, s)
	if err != nil {
		return err
	}
	defer c.logOut()
	if err := c.prepareDump(time.Second, ""); err != nil {
		return err
	}
	if err := request(c); err != nil {
		return err
	}
	stream := wire.NewPackets(c.Conn.Conn.Conn, probeBufferSize, func() {})
	stream.Timeout = firstReadTimeout
	for ev := new(wire.Event); err == nil; {
		err = stream.Next(ev)
		visitorIsDone := err == nil && !visit(ev)
		binlogEnded := errors.Is(err, io.EOF) && !stream.Failed
		if visitorIsDone || binlogEnded {
			return nil
		}
		if err == nil {
			err = ev.Skip()
		}
	}
	return err
}

// binlogFileHeader is what the first event of a binlog file says.
type binlogFileHeader struct {
	serverID uint32
	created  uint32 // seconds since 1970
	rotated  bool   // the server began the file while it ran, and not at its start
}

func (c *Conn) readFileHeader(ctx context.Context, s *Server, file string) (b binlogFileHeader, err error) {
	fromStart := func(c *Conn) error { return c.requestDumpAt(0, file, wire.FileStart) }
	err = readShortDump(ctx, c.login(), s, fromStart, func(ev *wire.Event) bool {
		b.serverID, b.created = ev.ServerID, ev.Timestamp
		if ev.Type != event.TypeFormatDescription {
			return true
		}
		format, err := event.ParseFormatDescription(ev.Body)
		b.rotated = err == nil && format.Created == 0
		return false
	})
	return b, classify(err, s.Address, c.login().User)
}

// fileCreated returns when a binlog file was begun, in seconds since 1970.
func (c *Conn) fileCreated(ctx context.Context, s *Server, file string) (seconds uint32, err error) {
	b, err := c.readFileHeader(ctx, s, file)
	return b.created, err
}

// RanThrough reports whether the binlog shows that the server went from one file to a later one without a restart.
func (c *Conn) RanThrough(ctx context.Context, s *Server, from, to string) bool {
	files, _ := c.binlogs(ctx) // without the list, nothing is shown
	index := func(name string) int {
		return slices.IndexFunc(files, func(f binlogFile) bool { return f.name == name })
	}
	first, last := index(from), index(to)
	if first < 0 || last <= first {
		return false
	}
	for _, f := range files[first+1 : last+1] {
		if b, err := c.readFileHeader(ctx, s, f.name); err != nil || !b.rotated {
			return false
		}
	}
	return true
}

// inspectOffset reports whether an offset lies between transactions. If one of MySQL starts there and the server sends it, peek
// also returns its commit time.
func (c *Conn) inspectOffset(ctx context.Context, s *Server, file string, at uint64) (between bool, micros int64, err error) {
	between = true // at the end of the binlog
	started := false
	err = readShortDump(ctx, c.login(), s, func(c *Conn) error { return c.requestDumpAt(0, file, at) }, func(ev *wire.Event) bool {
		if !started || ev.Type == event.TypeStartEncryption {
			started = started || ev.Type == event.TypeFormatDescription
			return true
		}
		if ev.Type == event.TypeIgnorable || !ev.Type.Known() && ev.Flags&event.FlagIgnorable != 0 {
			return true // the stream skips it too, inside a transaction or between two
		}
		switch ev.Type {
		case event.TypeGTID, event.TypeGTIDTagged, event.TypeAnonymousGTID:
			head, err := event.ParseGTID(ev.Type, ev.Body, nil)
			between, micros = err == nil, commitTimeOf(&head, ev.Timestamp)
		case event.TypeMariaDBGTID, event.TypeMariaDBGTIDList, event.TypeBinlogCheckpoint, event.TypePreviousGTIDs,
			event.TypeRotate, event.TypeStop, event.TypeIncident, event.TypeHeartbeat:
		default:
			between = false
		}
		return false
	})
	var refused *wire.ServerError
	if errors.As(err, &refused) && refused.Code == codeSourceFatal {
		return refused.Says("GTID_MODE"), 0, nil // a transaction starts there, but is not sent in this mode
	}
	if started && errors.Is(err, wire.ErrCorrupt) {
		return false, 0, nil
	}
	return between, micros, classify(err, s.Address, c.login().User)
}
