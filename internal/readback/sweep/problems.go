package sweep

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// This file reports the leftover rows that the Sweeper could not delete. The Sweeper deletes a leftover row only if it
// finds the row's record in Kafka. A row that remains may never have been published, so an operator must be told. The
// relay calls Problems for its status, and Leftovers for its backlog metrics. Both methods only read the result that
// the Sweeper's latest round has stored for each table, so they do no I/O.

// Problems returns a problem for each table that has leftover rows which the Sweeper could not delete, or could not
// compare with Kafka. It returns nil unless Run is running.
func (s *Sweeper) Problems() (problems []problem.Problem) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.cleanedThrough == nil { // Run is not running
		return nil
	}

	for _, name := range slices.SortedFunc(maps.Keys(s.tables), catalog.TableName.Compare) {
		t, table := s.tables[name], router.TableName(name).String()

		// If another problem explains why rows stay pending, Follows makes the status show this problem as an effect of that
		// problem.
		p := problem.Problem{Code: problem.RowsPending, Follows: problem.KeepingRowsPending}
		switch {
		case t.err != nil:
			// The comparison has failed repeatedly. An outage of MySQL or Kafka is a further possible cause of that.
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

// Measurement is Measured while Run is running, once a round has had a result. The first round waits for the audit,
// so that can take minutes.
func (s *Sweeper) Measurement() problem.Measurement {
	s.mu.Lock()
	defer s.mu.Unlock()
	return problem.MeasuredIf(s.cleanedThrough != nil && s.hasResult.Load())
}

// restoreTopicSteps returns the step that restores the topic of the rows, if that topic is absent from Kafka. The
// operator must take this step first, because fix cannot publish the rows without their topic.
func restoreTopicSteps(left verify.RemainingRows) problem.Steps {
	if left.AbsentTopic == "" {
		return nil
	}
	return problem.Steps{problem.Do("create topic " + quote.Terminal(left.AbsentTopic) + " again, or restore its ACLs; " +
		"if you create the topic again, status reports that instead, which also covers its older rows")}
}

// discardStep returns the step that deletes the rows without publishing them. If there are too many rows to list in an
// SQL statement, left.DeleteSQL is empty, and Problem.WithFix later supplies a fix command for the step.
func discardStep(left verify.RemainingRows) problem.Step {
	return problem.Run(problem.GiveUp, "if consumers do not need these rows, delete them with", left.DeleteSQL)
}

// Leftovers returns the number of leftover rows that the Sweeper reports for a table, and the time at which the oldest
// of them was written. oldest is zero if the rows have no time. known is false if the Sweeper has not examined the
// table yet, or if Run is not running.
func (s *Sweeper) Leftovers(name catalog.TableName) (rows int64, oldest time.Time, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	t, known := s.tables[name]
	// cleanedThrough is nil unless Run is running. The stored state is kept in between, but is not reported.
	if known = known && s.cleanedThrough != nil; !known || t.leftovers.Count == 0 {
		return 0, time.Time{}, known
	}
	return t.leftovers.Count, t.leftovers.Oldest, true
}
