package config

import (
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/support/timearg"
)

// PositionFile is the value of Source.Position that selects binlog files and offsets instead of GTIDs.
const PositionFile = "file"

// start checks the value of source.start.
func (c *collector) start(path, start string) {
	if start == "" || start == StartLatest || start == StartEarliest || start == StartSnapshot {
		return
	}
	_, notTime := timearg.Parse(start, time.Now())
	set, notPosition := gtid.ParseSet(start)
	c.check(gtidSet.MatchString(start) || notTime == nil || notPosition == nil && !set.IsEmpty(), path,
		"use latest, earliest, snapshot, a GTID set, file:offset, or a time such as 2026-03-01T10:00:00Z or 2h",
		"%q is not a start position", start)
}
