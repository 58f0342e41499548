package binlog

import (
	"slices"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem"
)

// This file has the steps that several halts advise.

const textArchive = "to lose nothing, copy the purged binlog files from a backup into a directory, " +
	"set source.binlog_dir to that directory, and restart"

var (
	// stepsGapTables are the last resort after a purge. They need a checkpoint. A running relay shows its own fix.
	stepsGapTables = problem.Steps{
		problem.Run(problem.Publish, "otherwise only the rows that are still in the outbox tables can be published; "+
			"the relay must be running for that (if it has exited, skip the halt and start the relay first); "+
			"publish them with", "outbox-relay fix").Manual(),
		problem.Do("or, to publish all rows of the outbox tables again, remove any snapshot.where that would exclude " +
			"them, set source.on_gap to snapshot, and restart").Manual(),
	}

	// stepFindDeleted follows the advice to start with a snapshot, which does not read the binlogs before it.
	stepFindDeleted = problem.Run(problem.Find,
		"then look for rows that were deleted from their table but are still in a binlog with",
		"outbox-relay verify --strict").Manual()

	stepsNewPosition = problem.Steps{
		problem.Run(problem.Fix, "start over with source.start: snapshot, which publishes the rows that are still in the "+
			"outbox tables; to do so, stop the relay and run", "outbox-relay checkpoint reset").Restarting(),
		stepFindDeleted,
	}

	stepsFindUnread = slices.Concat(
		problem.Steps{problem.Run(problem.Find, "skip the halt, and then find the rows that are missing from Kafka with",
			"outbox-relay verify")},
		stepsNewPosition.After("or "))

	stepsRewritten = slices.Concat(
		problem.Hint("if another server has the original transactions, point source.address at that server and restart; "+
			"if this server's binlog was reset or restored, rows that the relay had not read may be gone from it"),
		stepsFindUnread.After("otherwise "))

	stepsUnrelated = slices.Concat(problem.Steps{
		problem.Do("point source.address at the right server and restart; this server has no transaction in common with " +
			"the checkpoint, so either it is a different server or its binlog was reset"),
		problem.Run(problem.GiveUp, "if the database has moved to this server, stop the relay, replace POSITION with "+
			"this server's position at the time of the move, and run",
			"outbox-relay checkpoint set POSITION").Restarting().Manual(),
		problem.Run(problem.Find, "like a skip, that command omits the rows that the relay had not read before the move, "+
			"so find those rows with", "outbox-relay verify").Manual(),
	}, stepsNewPosition.After("or "))
)

// gapRemedy returns the one step that closes a gap without a loss. copyFiles says how to supply its binlogs.
func gapRemedy(copyFiles string, gap *gtid.Set) problem.Steps {
	if gap.Kind() == gtid.KindFile { // no other server has these offsets
		return problem.Hint(copyFiles)
	}
	return problem.Hint(copyFiles + "; or add a server that still has those binlogs to source.address and restart " +
		"(never do that if this database is a copy, such as staging)")
}
