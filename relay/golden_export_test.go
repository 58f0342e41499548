package relay

import "outbox-relay/internal/poison"

// The private constructors that golden_test.go uses.
var (
	GoldenRoutedPoison   = poison.FromRouter
	GoldenRetentionWaits = retentionWaits
	GoldenOnlyCopy       = errWaitingRowsPurged
)

// GoldenColumnsHalt returns the halt at a row that the rules do not fit.
func GoldenColumnsHalt(position, table string, err error) error {
	return &HaltError{Source: &columnsError{position: position, table: table, err: err}}
}
