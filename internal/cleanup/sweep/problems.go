package sweep

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// Problems returns one for each table whose rows stay although they are due.
func (s *Sweeper) Problems() (problems []problem.Problem) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cleanedThrough == nil {
		return nil
	}
	for _, name := range slices.SortedFunc(maps.Keys(s.tables), binlog.TableName.Compare) {
		t, table := s.tables[name], router.TableName(name).String()
		p := problem.Problem{Code: problem.RowsPending, Follows: problem.KeepingRowsPending}
		switch {
		case t.err != nil:
			p = problem.From(problem.RowsPending, t.err).
				After("table " + table +
					" has rows that are due to be deleted, but the relay cannot verify that they are in Kafka: ")
			p.Follows = slices.Concat(problem.KeepingRowsPending, problem.Outages)
		case t.leftovers.Count > 0:
			p.What = fmt.Sprintf("table %s still has %s due to be deleted, such as %s",
				table, quote.Counted(t.leftovers.Count, "row that is", "rows that are"), quote.Terminal(t.leftovers.Example))
			p.Steps = append(restoreTopicSteps(t.leftovers), discardStep(t.leftovers))
		default:
			continue
		}
		p.Subject, p.Rows.Table, p.AsEffect = table, table, "rows of "+table+" stay in the table"
		problems = append(problems, p)
	}
	return problems
}

// restoreTopicSteps returns the step that fix needs first, if any.
func restoreTopicSteps(left verify.RemainingRows) problem.Steps {
	if left.AbsentTopic == "" {
		return nil
	}
	return problem.Steps{problem.Do("create topic " + quote.Terminal(left.AbsentTopic) + " again, or restore its ACLs; " +
		"if you create the topic again, status reports that instead, which also covers its older rows")}
}

// discardStep returns the step for rows that consumers are not meant to get. If they are too many for a statement,
// Problem.WithFix adds the command.
func discardStep(left verify.RemainingRows) problem.Step {
	return problem.Run(problem.GiveUp, "if consumers do not need these rows, delete them with", left.DeleteSQL)
}

// Leftovers returns how many pending rows of a table stay although they are due, and when the first was written, if that is
// known. It reports false for a table that the Sweeper has yet to look at.
func (s *Sweeper) Leftovers(name binlog.TableName) (rows int64, oldest time.Time, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t, known := s.tables[name]
	if known = known && s.cleanedThrough != nil; !known || t.leftovers.Count == 0 {
		return 0, time.Time{}, known
	}
	return t.leftovers.Count, t.leftovers.Oldest, true
}
