package binlog

import (
	"fmt"

	"outbox-relay/binlog/gtid"
)

// unsent is called at each heartbeat. Two of them at one place say that the server has sent all that it will send. What it had executed when the
// connection was made and did not send by then, it never sends: MySQL chooses the binlog to begin with by the PREVIOUS_GTIDS, and those of a binlog that
// begins amid XA PREPAREs and XA COMMITs may lack the last transactions of the one before (8.0.33 and 9.7.4).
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
			"reached %s:%d: %s", r.dump.conn.login.At(), r.dump.file, r.dump.pos, missing),
		Hint: "point source.address at another server that has them",
	}
}
