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
	"outbox-relay/internal/mysql/mysqlconn"
)

// Before a Reader resumes, it checks facts that only the raw binlog events show, such as when a file was created, or
// whether a saved offset still lies between two transactions. Both can reveal that a file was replaced by another of
// the same name. This file reads such facts with short dumps.
//
// A dump is the stream of events that a server sends to a replica. A short dump has its own connection and ends after a
// few events, so it does not disturb the Reader's main dump. Wherever a dump starts, the server first sends the header
// events of the file, which include the FORMAT_DESCRIPTION event.
//
// Conn is a connection to MySQL or MariaDB, and Server describes the server behind it. classify turns the server's
// permanent refusal of a dump into a *SourceError or ErrFenced, and returns nil and all other errors unchanged.

// probeBufferSize is the size of the read buffer of a short dump.
const probeBufferSize = 64 << 10

// shortDumpID is the server id with which a short dump is requested.
const shortDumpID = 0

// requestDumpAt requests a dump that starts at an offset of a file. The request has only 32 bits for the offset, so the
// caller must rule out larger offsets. serverID selects the kind of dump:
//   - A short dump passes shortDumpID. The dump then stops at the end of the binlog, and the server disconnects no
//     other replica.
//   - The main dump passes the Reader's replica id. The dump then waits for new events.
func (c *Conn) requestDumpAt(serverID uint32, file string, offset uint64) error {
	const nonBlocking, wideHeartbeats = 1, 2
	var flags uint16
	if serverID == shortDumpID {
		flags = nonBlocking
	} else if !c.MariaDB() { // on MariaDB, the same bit requests the text of each statement
		flags = wideHeartbeats
	}

	// COM_BINLOG_DUMP has these fields: command u8, offset u32, flags u16, server id u32, file name. The first four bytes
	// are reserved for the packet header.
	b := append(make([]byte, 4), 0x12)
	b = binary.LittleEndian.AppendUint32(b, uint32(offset))
	b = binary.LittleEndian.AppendUint16(b, flags)
	b = binary.LittleEndian.AppendUint32(b, serverID)
	if err := c.Send(append(b, file...)); err != nil {
		return fmt.Errorf("requesting the binlog: %w", err)
	}
	// Remove the deadline that prepareDump has set. The code that reads the stream has its own timeout.
	return c.Socket().SetDeadline(time.Time{})
}

// readShortDump opens a new connection to s, calls request to start a dump on it, and calls visit for each event. It
// returns nil when visit returns false or the binlog ends. It fails if the address now leads only to other servers.
//
// An event's Body is valid only during visit, and is nil if the event does not fit into probeBufferSize.
func readShortDump(
	ctx context.Context, l mysqlconn.Login, s *Server, request func(*Conn) error, visit func(*wire.Event) bool,
) error {
	c, err := redial(ctx, l, s)
	if err != nil {
		return err
	}
	defer c.Close()

	// Request a heartbeat every second, and send no replica UUID.
	if err := c.prepareDump(time.Second, ""); err != nil {
		return err
	}
	if err := request(c); err != nil {
		return err
	}

	// Read from the socket below the MySQL client. The callback runs before each read that may block, and is not needed.
	stream := wire.NewPackets(c.Stream(), probeBufferSize, func() {})
	stream.Timeout = firstReadTimeout
	for ev := new(wire.Event); err == nil; {
		err = stream.Next(ev)
		visitorIsDone := err == nil && !visit(ev)
		// The server also sends an EOF at the end of the binlog. Failed distinguishes a broken connection from that.
		binlogEnded := errors.Is(err, io.EOF) && !stream.Failed
		if visitorIsDone || binlogEnded {
			return nil
		}
		if err == nil {
			// Next requires that the body of a large event has been consumed.
			err = ev.Skip()
		}
	}
	return err
}

// binlogFileHeader holds the facts from the FORMAT_DESCRIPTION event, which is the first event stored in a binlog file.
type binlogFileHeader struct {
	serverID uint32
	created  uint32 // seconds since 1970
	rotated  bool   // the file was created by a rotation, and not at the server's startup
}

// readFileHeader reads the header of one of the server's binlog files. The result is meaningless after an error.
func (c *Conn) readFileHeader(ctx context.Context, s *Server, file string) (b binlogFileHeader, err error) {
	fromStart := func(c *Conn) error { return c.requestDumpAt(shortDumpID, file, wire.FileStart) }
	err = readShortDump(ctx, c.Login(), s, fromStart, func(ev *wire.Event) bool {
		// The dump can send other events first. The format description overwrites their values, and ends the dump.
		b.serverID, b.created = ev.ServerID, ev.Timestamp
		if ev.Type != event.TypeFormatDescription {
			return true
		}
		format, err := event.ParseFormatDescription(ev.Body)
		// Every event has a Timestamp. Created is a second time, in the body, which is set only in the first file after a
		// startup. An event that cannot be parsed does not count as a rotation.
		b.rotated = err == nil && format.Created == 0
		return false
	})

	return b, classify(err, s.Address, c.Login().User)
}

// fileCreated returns when a binlog file was created, in seconds since 1970.
func (c *Conn) fileCreated(ctx context.Context, s *Server, file string) (seconds uint32, err error) {
	b, err := c.readFileHeader(ctx, s, file)
	return b.created, err
}

// RanThrough reports whether the server ran without a restart from the binlog file from to the later file to. That is
// so if each file after from, up to and including to, was created by a rotation. It returns false if that cannot be
// determined.
func (c *Conn) RanThrough(ctx context.Context, s *Server, from, to string) bool {
	files, _ := c.binlogs(ctx) // after an error the list is empty, so the result is false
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

// inspectOffset reports whether the offset at lies between two transactions of a file. It starts a dump there, and
// decides by the first event after the header events. An invalid offset yields false and no error. An error means that
// the question could not be answered, and the other results must then be ignored.
//
// If a MySQL transaction starts at the offset and the server sends it, micros is the commit time of that transaction,
// or the timestamp of its GTID event if the server logs no commit times. Otherwise micros is 0.
func (c *Conn) inspectOffset(
	ctx context.Context, s *Server, file string, at uint64,
) (between bool, micros int64, err error) {
	between = true // stays true if no event follows the offset
	started := false
	err = readShortDump(ctx, c.Login(), s, func(c *Conn) error { return c.requestDumpAt(shortDumpID, file, at) },
		func(ev *wire.Event) bool {
			// Skip the header events. started is set once the format description has arrived. In an encrypted MariaDB binlog,
			// one more header event follows it.
			if !started || ev.Type == event.TypeStartEncryption {
				started = started || ev.Type == event.TypeFormatDescription
				return true
			}
			unknownButIgnorable := !ev.Type.Known() && ev.Flags&event.FlagIgnorable != 0
			if ev.Type == event.TypeIgnorable || unknownButIgnorable {
				return true // the Reader skips these events anywhere, so they do not show where the offset lies
			}

			// This is the first event at the offset.
			switch ev.Type {
			case event.TypeGTID, event.TypeGTIDTagged, event.TypeAnonymousGTID:
				head, err := event.ParseGTID(ev.Type, ev.Body, nil)
				between, micros = err == nil, commitTimeOf(&head, ev.Timestamp)
			case event.TypeMariaDBGTID, event.TypeMariaDBGTIDList, event.TypeBinlogCheckpoint, event.TypePreviousGTIDs,
				event.TypeRotate, event.TypeStop, event.TypeIncident, event.TypeHeartbeat:
				// These events start a MariaDB transaction, or occur between transactions.
			default:
				// Any other event is taken to be part of a transaction that began before the offset.
				between = false
			}
			return false
		})

	// The server uses codeSourceFatal (1236) for many failures to read its binlog, and only the text names the cause.
	var refused *wire.ServerError
	if errors.As(err, &refused) && refused.Code == codeSourceFatal {
		// A refusal that mentions GTID_MODE means that a transaction starts at the offset, but cannot be sent in the server's
		// current gtid_mode. Any other refusal is taken to mean that the offset is invalid.
		return refused.Says("GTID_MODE"), 0, nil
	}
	// Corrupt data before the format description cannot be due to the offset, so that remains an error.
	if started && errors.Is(err, wire.ErrCorrupt) {
		return false, 0, nil // the offset is in the middle of an event
	}
	return between, micros, classify(err, s.Address, c.Login().User)
}
