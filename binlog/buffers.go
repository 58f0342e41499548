package binlog

import (
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/internal/rowbuf"
	"outbox-relay/binlog/internal/wire"
)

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
