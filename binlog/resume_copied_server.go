package binlog

import (
	"fmt"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
)

// A copy of a database, such as a staging server, can contain the original's checkpoint but none of its binlogs. A
// relay on the copy then halts because unread transactions seem to have been purged. The usual advice for that halt is
// to read from a server that still has the binlogs, which would point a staging relay at production. This file gives
// the halt other advice. Reader.comparePosition calls it whenever it finds a gap.

// stepsCopiedServer is the advice for a server that may be a copy. It must never suggest connecting to the server that
// has the binlogs.
var stepsCopiedServer = problem.Steps{
	problem.Run(problem.Fix, "if this server is a copy, such as staging, make sure that kafka.brokers does not point "+
		"at the original's Kafka cluster, set source.start to snapshot or latest, stop the relay, and start over with",
		"outbox-relay checkpoint reset").Restarting(),
	problem.Do("if this is a planned move, let the original server's relay catch up first; if this server replaces the " +
		"original, Kafka may have events that are missing from this server; " + textArchive),
}

// explainIfCopiedServer rewrites the text and the advice of the halt purged if the server may be a copy. That is the
// case if the checkpoint was saved on another server, and this server is neither a replica nor a member of a cluster.
// The halt keeps its Reason, so source.on_gap and an operator's skip still apply to it.
func (r *Reader) explainIfCopiedServer(purged *SourceError, s *Server, report *servercheck.Report) {
	// saved is the server from which the last transaction was read, or zero if that is unknown. A halt without Missing is
	// not about a known gap, so it keeps its advice.
	saved := r.gtids.location.Server
	follows := report.Replica() || report.Group != "" || report.Galera()
	if purged.Missing == nil || saved == (gtid.UUID{}) || saved == s.UUID || follows {
		return
	}

	purged.Copy = true
	purged.Detail = fmt.Sprintf("the checkpoint was saved on another server (%s), so this server is a copy, "+
		"a restored backup or a new primary: %s", saved, purged.Detail)
	_ = purged.advise(stepsCopiedServer, stepsGapTables)
}
