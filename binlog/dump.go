package binlog

import (
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/internal/wire"
)

// dumpState is the replication connection. The server and the coordinates stay set after it ends.
type dumpState struct {
	conn      *Conn
	pk        *wire.Packets // nil while not connected
	archive   *archiveDump  // set if pk reads a file; conn is then idle, and there is no monitor
	shown     *Server       // server, as Source returns it
	monitor   *monitor      // nil in a Reader that looks ahead
	gate      *filterGate   // nil if the server does not show its filters
	review    dumpReview
	server    *Server
	file      string
	pos       uint64
	nextFile  uint64 // the number of the file that should follow; 0 before the dump's first
	idle      Place  // coordinates of the last heartbeat; zero before the first
	rotated   bool   // the last file ended with a ROTATE event
	announced bool   // the caller knows that this connection has caught up
	streaming bool   // something new has arrived, so the short read timeout applies
	lingered  uint64 // bytes read when Options.Linger was last applied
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
