package binlog

import (
	"errors"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem/loss"
)

// unloggedRows are rows that a server leaves out of its binlog, so that no gap shows when it is repaired.
type unloggedRows struct {
	server gtid.UUID
	detail string
	// here is set if the rows are written on this server, so that no other one has them either.
	here bool
	// filtered is set if the server logs other transactions meanwhile, so that the last one read is no lower bound.
	filtered bool
}

// unloggedOn returns what the server leaves out, or nil. A replica's filters are remembered by serverMemory, and a
// replica with GTIDs of MySQL counts the transactions that it did not log as purged.
func unloggedOn(s *Server, report *servercheck.Report, kind gtid.Kind) *unloggedRows {
	replica := report.Replica() || report.Galera()
	for _, f := range report.Findings {
		off := f.Name == servercheck.LogBin || f.Name == servercheck.ReplicaUpdates
		filtered := f.Name == servercheck.BinlogFilter
		hidden := off && (!replica || kind != gtid.KindMySQL) || filtered && !replica
		if hidden && f.Severity == servercheck.Unusable && (replica || f.Name != servercheck.ReplicaUpdates) {
			here := !replica && !s.ReadOnly
			return &unloggedRows{server: s.UUID, detail: findingAt(s, f), here: here, filtered: filtered}
		}
	}
	return nil
}

// noteUnlogged handles an error of the server checks. Rows that no server logs are reported at once, because the relay
// may be restarted before the repair. The others are missed only if this server is the next one to be read.
func (r *Reader) noteUnlogged(err error) {
	e, ok := errors.AsType[*SourceError](err)
	if !ok || e.unlogged == nil {
		return
	}
	r.retry.unlogged[e.unlogged.server] = e.unlogged
	if e.unlogged.here {
		r.loseUnlogged(e.unlogged)
	}
}

// passUnlogged is called when s has been accepted.
func (r *Reader) passUnlogged(s *Server) {
	if u := r.retry.unlogged[s.UUID]; u != nil && !u.here {
		r.loseUnlogged(u)
	}
	clear(r.retry.unlogged)
}

func (r *Reader) loseUnlogged(u *unloggedRows) {
	l := &loss.Loss{Reason: loss.Unlogged, Detail: u.detail, Open: u.here}
	if !u.filtered {
		l.From = r.lastCommit()
	}
	r.lose(l)
}
