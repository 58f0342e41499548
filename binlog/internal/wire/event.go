package wire

import (
	"io"

	"outbox-relay/binlog/event"
)

// Event is an unparsed event. If it is larger than the buffer, Body is nil and Big streams it.
type Event struct {
	event.Header
	Body []byte // after the header, without checksum; valid until the next call
	Big  BigBody
}

// BigBody is a streamed event body. It must be read or skipped to its end before the next event is read.
type BigBody interface {
	io.Reader
	Len() int    // bytes not yet read
	Skip() error // reads the rest and checks the checksum
}

// Skip discards the rest of the event's body.
func (ev *Event) Skip() error {
	if ev.Big != nil {
		return ev.Big.Skip()
	}
	return nil
}

// Inserts reports whether the event holds inserted rows.
func (ev *Event) Inserts() bool {
	return ev.Type == event.TypeWriteRows || ev.Type == event.TypeWriteRowsV1 || ev.Type == event.TypeWriteRowsCompressed
}

// RowsHeadSize is the size of a row event's table id and flags.
const RowsHeadSize = 8

// QueryPostHeader is the size of the fixed fields that begin the body of a QUERY event.
const QueryPostHeader = 13
