package wire

import "outbox-relay/binlog/gtid"

// FileStart is the offset of the first event of a binlog file.
const FileStart = 4

// BytesBefore returns the position at an offset.
func BytesBefore(at gtid.GTID) *gtid.Set {
	set := new(gtid.Set)
	set.AddRange(gtid.Range{UUID: at.UUID, Tag: at.Tag, First: 1, Last: at.Number - 1})
	return set
}
