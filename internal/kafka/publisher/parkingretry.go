package publisher

import (
	"crypto/sha256"
	"slices"

	"outbox-relay/router"
)

// In poll mode, an operator can retry a row that became a dead letter by setting the row back to pending. The row is
// then read again, with the same position. But the row's own dead letter has parked its key, so the row would only
// become another dead letter. This file finds the rows that may be sent although their key is parked.
//
// Such a row must not overtake an earlier dead letter of its key that a redrive will publish. For example, a key has
// the dead letters A, B and C, in that order. A redrive cannot publish A, which lacks part of its record, but it can
// publish B. The rows of A and B may then be retried. The row of C may not, because it would overtake B.

// maxRetryRows bounds the rows that are remembered for one parked key.
const maxRetryRows = 16

// retryRows are the rows of one parked key that may be sent when they are read again.
type retryRows struct {
	rows     []retryRow
	complete bool // no more rows are added: a publishable dead letter was seen, or maxRetryRows was reached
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

	// A row that has failed again has a newer dead letter, which replaces the earlier one.
	r.rows = slices.DeleteFunc(r.rows, func(old retryRow) bool { return old.position == position })
	if position != "" { // a row without a position cannot be read again, as when it came from the binlog
		r.rows = append(r.rows, row)
	}
	// The rows of later dead letters would overtake a publishable one, whether or not its own row can be read again.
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
