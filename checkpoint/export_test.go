package checkpoint

import (
	"unsafe"

	"outbox-relay/binlog/gtid"
)

// HeldBytes returns the memory of the entries in flight.
func (t *Tracker) HeldBytes() int {
	bytes := t.count * int(unsafe.Sizeof(entry{}))
	for _, e := range t.ring {
		bytes += len(e.moreRanges) * int(unsafe.Sizeof(gtid.Range{}))
	}
	return bytes
}
