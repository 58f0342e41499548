package binlog

import "outbox-relay/binlog/event"

// buffers is the memory and disk space that the Reader reuses from event to event.
type buffers struct {
	size     int // of the connection's read buffer
	event    raw // the event being handled
	mem      memory
	spool    spoolSpace
	inflate  *inflater
	scratch  []byte
	rowsHead [rowsHeadSize]byte // of a large row event
	splitter event.Splitter
	updates  updateBuffers
}

func (b *buffers) newLog() *rowLog { return &rowLog{mem: &b.mem, spool: &b.spool} }
