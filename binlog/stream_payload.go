package binlog

import (
	"errors"
	"fmt"
	"io"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/problem"
)

// innerBuffer is the size of the largest event of a payload that is buffered. Larger ones are streamed.
const innerBuffer = 64 << 10

// handlePayload handles a TRANSACTION_PAYLOAD, which holds the compressed events that follow a transaction's GTID
// event. The last of them ends the transaction as usual.
func (r *Reader) handlePayload(ev *wire.Event) (*Transaction, error) {
	if err := r.requireTx(ev.Type); err != nil {
		return nil, err
	}
	packed, head, err := wire.PayloadReader(ev)
	if err != nil {
		return nil, err
	}

	if r.buf.inflate == nil {
		r.buf.inflate = wire.NewInflater(innerBuffer)
	}
	in, err := r.buf.inflate.Open(packed, head.Compression)
	if err != nil {
		return nil, fmt.Errorf("%w: payload: %w", wire.ErrCorrupt, err)
	}
	return r.handleInnerEvents(in, ev)
}

// handleInnerEvents handles the events of a payload. It reads the rest of the payload and verifies its checksum before
// the last event ends the transaction, which cannot be undone if the connection then fails or the bytes prove damaged.
func (r *Reader) handleInnerEvents(in io.Reader, payload *wire.Event) (*Transaction, error) {
	for {
		ev, err := r.buf.inflate.Next(in)
		if errors.Is(err, io.EOF) {
			return nil, fmt.Errorf("%w: %w", wire.ErrCorrupt, errUnfinished)
		}
		if err != nil {
			return nil, err
		}

		last := false
		if mayEndTx(&ev) {
			if last, err = r.buf.inflate.AtEnd(in); err != nil {
				return nil, err
			}
		}
		if last {
			if err := payload.Skip(); err != nil { // reads the rest of the payload, and verifies its checksum
				return nil, err
			}
		}

		if ev.Type == event.TypeTransactionPayload { // payloads are not nested
			return nil, r.haltInPayload(ev.Type)
		}
		tx, err := r.handle(&ev)
		if err != nil {
			return nil, err
		}

		// A payload holds exactly one transaction, so the transaction and the payload must end at the same event.
		switch txEnded := !r.current.open; {
		case txEnded && last:
			return tx, nil
		case txEnded: // further events follow the commit
			return nil, r.haltInPayload(ev.Type)
		case last:
			return nil, fmt.Errorf("%w: %w", wire.ErrCorrupt, errUnfinished)
		}
	}
}

func (r *Reader) haltInPayload(t event.Type) error {
	return &SourceError{
		Reason: ReasonUnknownEvent, GTID: r.current.gtid.String(), Steps: problem.Hint(hintReport),
		Detail: fmt.Sprintf("%s inside a compressed transaction, or with events after it, at %s", t, r.coordinates()),
	}
}

// mayEndTx reports whether the event can end a transaction. Such events are never large.
func mayEndTx(ev *wire.Event) bool {
	return ev.Big == nil && (ev.Type == event.TypeXID || ev.Type == event.TypeXAPrepare || ev.Type == event.TypeQuery)
}

var errUnfinished = errors.New("payload ends inside its transaction")
