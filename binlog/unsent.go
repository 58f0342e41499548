package binlog

import (
	"fmt"

	"outbox-relay/binlog/gtid"
)

// unsent is called at each heartbeat. Two heartbeats at the same coordinates mean that the server has nothing more to
// send. A transaction that it had executed at connect and has not sent by then will never come. MySQL chooses a dump's
// first file by PREVIOUS_GTIDS, which can lack the last transactions of the file before if the binlog rotated during XA
// PREPARE or XA COMMIT (8.0.33 and 9.7.4).
func (r *Reader) unsent() error {
	before := r.dump.idle
	r.dump.idle = Place{Server: r.dump.server.UUID, File: r.dump.file, Position: r.dump.pos}
	if r.dump.idle != before || r.gtids.target == nil {
		return nil
	}
	missing := gtid.Minus(r.gtids.target, r.gtids.seen)
	if missing.IsEmpty() {
		return nil
	}
	return &SourceError{
		Reason: ReasonUnsent, Missing: missing,
		Detail: fmt.Sprintf("the server at %s has executed transactions that it does not send, although the dump has "+
			"reached %s:%d: %s", r.dump.conn.login().At(), r.dump.file, r.dump.pos, missing),
		Hint: "point source.address at another server that has them, and restart",
	}
}
