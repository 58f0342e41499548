package binlog

import (
	"fmt"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
)

// stepsCopiedServer must not mention the server that has the binlogs: for a staging copy, that is production.
var stepsCopiedServer = problem.Steps{
	problem.Run(problem.Fix, "if this server is a copy, such as staging, make sure that kafka.brokers does not point "+
		"at the original's Kafka cluster, set source.start to snapshot or latest, stop the relay, and start over with",
		"outbox-relay checkpoint reset").Restarting(),
	problem.Do("if this is a planned move, let the original server's relay catch up first; if this server replaces the " +
		"original, Kafka may have events that are missing from this server; " + textArchive),
}

// explainIfCopiedServer rewords a purge on a server that the checkpoint has not read and that follows no other. A copy of a database
// has the checkpoint and none of the binlogs. The reason stays, so that source.on_gap and a skip apply as before.
func (r *Reader) explainIfCopiedServer(purged *SourceError, s *Server, report *servercheck.Report) {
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
