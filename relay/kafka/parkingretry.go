package kafka

import (
	"crypto/sha256"
	"slices"

	"outbox-relay/router"
)

// maxRetries bounds the rows that are remembered for one parked key.
const maxRetries = 16

// retries are the rows of a parked key that may be published when they are read again, because no dead letter that
// redrive can publish comes before their own.
type retries struct {
	rows   []retry
	closed bool // later dead letters wait for an earlier one
}

type retry struct {
	position string
	// value is the hash of a value that redrive will publish too, or nil. A changed value must follow that one.
	value *[sha256.Size]byte
}

// add takes the key's next dead letter.
func (r *retries) add(o *Parking, letter *router.Record) {
	if r.closed || o.Retryable == nil {
		return
	}
	position, publishable := o.Retryable(letter)
	row := retry{position: position}
	if publishable {
		row.value = new(sha256.Sum256(letter.Value))
	}
	r.rows = slices.DeleteFunc(r.rows, func(old retry) bool { return old.position == position })
	if position != "" {
		r.rows = append(r.rows, row)
	}
	r.closed = publishable || len(r.rows) == maxRetries
}

// admit reports whether a record is that of one of the rows.
func (r *retries) admit(e entry) bool {
	if len(r.rows) == 0 {
		return false
	}
	_, position := e.idAndPosition()
	return slices.ContainsFunc(r.rows, func(row retry) bool {
		return row.position == position && (row.value == nil || *row.value == sha256.Sum256(e.record("", origin{}).Value))
	})
}
