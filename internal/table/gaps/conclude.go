package gaps

import (
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/quote"
)

// Evidence is what an examination has found out about the rows of a gap. The zero value proves that none is missing.
type Evidence struct {
	// Undecided is set if a source may still publish some of the rows, so that the examination must be repeated.
	Undecided bool
	// Missing has the rows that nobody is going to publish, by their table or pattern in the gap.
	Missing map[string]Missing
	// Obstacle is the reason why some rows could not be examined, or "".
	Obstacle string
}

// Missing describes the missing rows of one table or pattern.
type Missing struct {
	Count       int64
	First, Last time.Time // the commit times; zero if unknown
}

// Add counts a missing row of a table or pattern.
func (e *Evidence) Add(table string, committed time.Time) {
	if e.Missing == nil {
		e.Missing = map[string]Missing{}
	}

	m := e.Missing[table]
	if m.Count == 0 || committed.Before(m.First) {
		m.First = committed
	}
	if committed.After(m.Last) {
		m.Last = committed
	}
	m.Count++
	e.Missing[table] = m
}

// Suspicion returns the possible loss that covers all rows of g. An examination asks what a repair of this loss would
// publish, so the relay and the fix command cannot disagree about a row.
func Suspicion(g checkpoint.Gap) loss.Loss {
	l := loss.Loss{Reason: loss.UnwatchedTable, From: g.Since, To: g.Until, Tables: g.Tables}
	if g.Cause == checkpoint.GapDeleted {
		l.Reason = loss.BeforeSnapshot
	}
	return l
}

// Conclude returns the possible losses that replace g, which are none only if the evidence rules a loss out. closed is
// false if g must be examined again. published are the tables and patterns that have a rule in any source.
func Conclude(g checkpoint.Gap, e Evidence, published []string) (losses []loss.Loss, closed bool) {
	if e.Undecided {
		return nil, false
	}

	what := "were waiting to be published when their rule was removed or changed"
	if g.Cause == checkpoint.GapDeleted {
		what = "were deleted before the snapshot could read them"
	}

	// The list of losses merges those of one gap and keeps one detail, so each detail has the total.
	var total int64
	for _, missing := range e.Missing {
		total += missing.Count
	}

	for _, table := range g.Tables {
		l, missing := Suspicion(g), e.Missing[table]
		l.Tables = []string{table}
		switch {
		case e.Obstacle != "":
			l.Detail = "the relay cannot check for rows that " + what + ": " + e.Obstacle
		case missing.Count == 0:
			continue
		default:
			l.From = missing.First
			if !missing.Last.IsZero() {
				// Some servers log whole seconds, so the last row may have been committed up to a second later.
				l.To = missing.Last.Truncate(time.Second).Add(time.Second)
			}
			l.Detail = "Kafka has no record of rows that " + what + " (" + quote.Count(total, "row") + ")"
		}

		// A table without a rule also loses its later rows.
		if l.Reason == loss.UnwatchedTable && len(Outside(l.Tables, published)) > 0 {
			l = Unwatched(l.From, table)
		}
		losses = append(losses, l)
	}
	return losses, true
}
