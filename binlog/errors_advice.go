package binlog

import (
	"slices"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem"
)

// This file has the steps that several halts advise.

const textArchive = "to lose nothing, copy the files from a backup into a directory, set source.binlog_dir and restart"

var (
	// stepsGapTables are the last resort after a purge. They need a checkpoint. A running relay shows its own fix.
	stepsGapTables = problem.Steps{
		problem.Run(problem.Publish, "otherwise only the rows that are still in the outbox tables can be published; "+
			"while the relay runs (if it has exited, skip and start it first), do that with", "outbox-relay fix").Manual(),
		problem.Do("or, to publish them all again, set source.on_gap to snapshot " +
			"(first remove any snapshot.where that would leave them out) and restart").Manual(),
	}

	// stepFindDeleted follows the advice to start with a snapshot, which does not read the binlogs before it.
	stepFindDeleted = problem.Run(problem.Find, "then, to find deleted rows that a binlog still has, run",
		"outbox-relay verify --strict").Manual()

	stepsNewPosition = problem.Steps{
		problem.Run(problem.Fix, "start over with source.start: snapshot, which publishes the rows that are still in the "+
			"outbox tables; for that, stop the relay and run", "outbox-relay checkpoint reset").Restarting(),
		stepFindDeleted,
	}

	stepsFindUnread = slices.Concat(
		problem.Steps{problem.Run(problem.Find, "skip, and then find those rows with", "outbox-relay verify")},
		stepsNewPosition.After("or "))

	stepsRewritten = slices.Concat(
		problem.Hint("if its binlog was reset or restored, rows that the relay had not read may be gone from it: "+
			"point source.address at the right one and restart, if a server has the original transactions"),
		stepsFindUnread.After("otherwise "))

	stepsUnrelated = slices.Concat(problem.Steps{
		problem.Do("it shares no transaction with the checkpoint, so it is another server, or its binlog was reset: " +
			"point source.address at the right one and restart"),
		problem.Run(problem.GiveUp, "if the database has moved here, stop the relay and, with this server's position at "+
			"the move, run", "outbox-relay checkpoint set POSITION").Restarting().Manual(),
		problem.Run(problem.Find, "that leaves out the rows that were unread at the move, as a skip does, "+
			"so find them with", "outbox-relay verify").Manual(),
	}, stepsNewPosition.After("or "))
)

// gapRemedy returns the one step that closes a gap without a loss. copyFiles says how to supply its binlogs.
func gapRemedy(copyFiles string, gap *gtid.Set) problem.Steps {
	if gap.Kind() == gtid.KindFile { // no other server has these offsets
		return problem.Hint(copyFiles)
	}
	return problem.Hint(copyFiles + ", or add a server that still has them to source.address (never on a copy) " +
		"and restart")
}
