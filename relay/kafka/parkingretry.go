package kafka

import (
	"crypto/sha256"
	"slices"

	"outbox-relay/router"
)

// maxRetryRows bounds the rows that are remembered for one parked key.
const maxRetryRows = 16

// retryRows are the rows of a parked key that may be published when they are read again, as a polled row is when an
// operator sets it back to pending. Without this exception, the row would be parked behind its own dead letter. A row
// qualifies if no dead letter that redrive can publish comes before its own.
type retryRows struct {
	rows     []retryRow
	complete bool // the key's later dead letters do not qualify
}

// retryRow is one such row, identified by its position.
type retryRow struct {
	position string
	// value is the hash of the dead letter's value if redrive will publish that dead letter too, and otherwise nil. The
	// row is then admitted only with the same value, because a changed value has to come after the redriven one.
	value *[sha256.Size]byte
}

// add considers a dead letter of the key. The dead letters must be added in order.
func (r *retryRows) add(o *Parking, letter *router.Record) {
	if r.complete || o.Retryable == nil {
		return
	}

	position, publishable := o.Retryable(letter)
	row := retryRow{position: position}
	if publishable {
		row.value = new(sha256.Sum256(letter.Value))
	}
	r.rows = slices.DeleteFunc(r.rows, func(old retryRow) bool { return old.position == position })
	if position != "" {
		r.rows = append(r.rows, row)
	}
	r.complete = publishable || len(r.rows) == maxRetryRows
}

// admits reports whether a record belongs to one of the rows, and may therefore be sent although its key is parked.
func (r *retryRows) admits(e entry) bool {
	if len(r.rows) == 0 {
		return false
	}
	_, position := e.idAndPosition()
	return slices.ContainsFunc(r.rows, func(row retryRow) bool {
		return row.position == position && (row.value == nil || *row.value == sha256.Sum256(e.record("", origin{}).Value))
	})
}
