package status

import (
	"slices"
	"strings"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// Headline says in two short sentences whether the relay publishes, and what is wrong.
func Headline(s *Status, list []problem.Problem) string {
	switch {
	case len(list) == 0 && s.Problems == nil:
		return activity(s, list) + ". Still checking for problems."
	case s.Ready && IsStillChecking(s):
		return summary(s, list) + " Still checking for more."
	}
	return summary(s, list)
}

// IsStillChecking reports whether a check may yet find a kind of problem that s does not list. A check that keeps
// failing may never have a result, but then its failure is listed, and there is nothing to wait for.
func IsStillChecking(s *Status) bool {
	return slices.ContainsFunc(s.Checking, func(code problem.Code) bool {
		return !slices.ContainsFunc(s.Problems, func(p problem.Problem) bool { return p.Covers(code) })
	})
}

// summary is the Headline for a complete list.
func summary(s *Status, list []problem.Problem) string {
	if len(list) == 0 && s.Role == RoleStandby {
		return activity(s, list) + ". No problems here; ask the active instance about rows."
	}
	if len(list) == 0 {
		return activity(s, list) + ". No problems."
	}
	text := activity(s, list) + ". " + quote.Count(len(problem.Groups(list)), "problem")
	waiting, absent, updated, exact := countRows(list)
	atLeast := ""
	if !exact {
		atLeast = "at least "
	}

	var clauses []string
	if slices.ContainsFunc(list, isHalt) {
		clauses = append(clauses, "all new rows are waiting")
	} else if waiting > 0 {
		clauses = append(clauses, "at least "+quote.Counted(waiting, "row is", "rows are")+" waiting")
	}
	if absent > 0 {
		clauses = append(clauses, atLeast+quote.Counted(absent, "row is", "rows are")+" missing from Kafka")
	}
	if updated > 0 {
		clauses = append(clauses, "the current values of "+atLeast+quote.Count(updated, "row")+" are missing from Kafka")
	}
	if len(clauses) == 0 {
		return text + "."
	}
	return text + ": " + strings.Join(clauses, ", and ") + "."
}

// countRows returns how many rows are waiting, missing from Kafka, and updated. A row may count twice, as when someone
// corrects one that waits for its topic. The row of a halt is not counted, because any number of rows wait behind it.
func countRows(list []problem.Problem) (waiting, absent, updated int64, exact bool) {
	for _, p := range list {
		switch {
		case isHalt(p):
		case p.RowsWait():
			waiting += p.Rows.Count
		case problem.TraitsOf(p.Code).Missing == problem.UpdatesMissing:
			updated += p.Rows.Count
		default:
			absent += p.Rows.Count
		}
	}

	uncounted := slices.ContainsFunc(list, func(p problem.Problem) bool {
		newLetters := p.Code == problem.DeadLetters && p.Since.IsZero() // only a count finds the oldest
		return p.Blocks || mayLackRows(p) || newLetters
	})
	return waiting, absent, updated, !uncounted
}

func isHalt(p problem.Problem) bool { return slices.Contains(problem.Halts, p.Code) }

func isOutage(p problem.Problem) bool { return slices.Contains(problem.Outages, p.Code) }

func mayLackRows(p problem.Problem) bool {
	return problem.TraitsOf(p.Code).Missing == problem.RowsMayBeMissing
}

func activity(s *Status, list []problem.Problem) string {
	switch {
	case s.Halt != nil || s.Halted != "":
		return "halted"
	case !s.LeaseExpiredAt.IsZero():
		return "not publishing here, because its leader lease has expired; a standby may have taken over"
	case s.Cause == CauseStarting:
		return "starting"
	case s.Role != RoleActive && s.Ready:
		return "standing by"
	case s.Role != RoleActive:
		return "not active, and not ready"
	case s.Cause == CausePaused:
		return "paused"
	case s.Ready && slices.ContainsFunc(list, isOutage): // too short yet to end the readiness
		return "reconnecting"
	case s.Ready && s.Snapshot != nil:
		return "taking a snapshot, and new rows wait until it has finished"
	case s.Ready && s.Sink.Type == "stdout":
		return "printing"
	case s.Ready:
		return "publishing"
	case s.Cause == CauseTopic && s.Stall != nil && s.Stall.OthersFlow && !slices.ContainsFunc(list, isOutage):
		return "publishing, except to stalled topics"
	case s.Cause == CauseCheckpoint:
		return "not saving its checkpoint"
	}
	return "not publishing"
}

// RoleText returns the role of s for people, who must not take an instance whose lease has expired for the active one.
func RoleText(s *Status) string {
	if s.LeaseExpiredAt.IsZero() {
		return string(s.Role)
	}
	return "was active until its leader lease expired at " + quote.UTC(s.LeaseExpiredAt)
}

// WaitsForKafka reports whether a record has been in flight for longer than is normal. A healthy relay under load
// always has some records in flight.
func WaitsForKafka(s *Status) bool {
	return s.Sink.InFlightRecords > 0 && s.Sink.OldestSeconds >= 1
}

// Undelivered reports whether the list names rows that Kafka lacks or may lack.
func Undelivered(list []problem.Problem) bool {
	return slices.ContainsFunc(list, func(p problem.Problem) bool {
		return p.Rows.Count > 0 || mayLackRows(p)
	})
}

// ReloadFailed returns the problem of a Status.ReloadError. steps are the reload's own advice, if it has any.
func ReloadFailed(reason string, steps ...problem.Step) problem.Problem {
	return problem.New(problem.ReloadFailed,
		"the last reload failed, so the previous configuration is still running: "+reason, steps...)
}
