// Package resume converts a stored checkpoint to the binlog coordinates at which a reader resumes.
package resume

import (
	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
)

// Place returns where a checkpoint's last transaction was read. It is zero if the checkpoint names no server.
func Place(c *checkpoint.Checkpoint) binlog.Place {
	server, err := gtid.ParseUUID(c.SourceUUID)
	if err != nil {
		return binlog.Place{}
	}
	p := binlog.Place{Server: server, File: c.BinlogFile, Position: c.BinlogPosition}
	p.Last, p.Micros = Last(c)
	return p
}

// Last returns a checkpoint's last transaction and its commit time. Both are zero if it has none.
func Last(c *checkpoint.Checkpoint) (id gtid.GTID, micros int64) {
	if c.Last == nil {
		return gtid.GTID{}, 0
	}
	id, err := gtid.Parse(c.Last.GTID)
	if err != nil {
		return gtid.GTID{}, 0
	}
	return id, c.Last.CommitMicros
}
