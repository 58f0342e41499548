// Package outbox describes an outbox table: its after_publish policy, the columns that record a row's outcome, and the
// SQL conditions for pending, published and failed rows.
//
// It changes no row. Package afterpublish builds its UPDATEs and DELETEs from these parts.
package outbox
