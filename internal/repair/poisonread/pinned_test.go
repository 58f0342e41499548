package poisonread

import (
	"bytes"
	"testing"

	"outbox-relay/binlog/event"
)

// The checksum includes the numbers of the cells' states, so it also depends on the order of their constants.
func TestPinnedChecksumOfCells(t *testing.T) {
	t.Parallel()
	cells := []event.Cell{
		{State: event.CellAbsent},
		{State: event.CellNull},
		{State: event.CellValue, Raw: bytes.Repeat([]byte("ab"), 100)},
		{State: event.CellDropped},
	}
	if got, want := checksumOf(cells), uint64(1765934991865117887); got != want {
		t.Errorf("the checksum is %v, want %v", got, want)
	}
	if got, want := checksumOf(cells[:2]), uint64(5558023030422843597); got != want {
		t.Errorf("the checksum without values is %v, want %v", got, want)
	}
}
