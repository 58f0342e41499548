package relay

import (
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rulehistory"
)

// This file lists the tables that a rename has taken away from their rules, and that still get rows.

// straysForSource returns the part of SourceHooks.Retired that notices their first rows.
func (s *session) straysForSource() (tables []binlog.RetiredTable) {
	rules := s.saver.rules
	for _, t := range rules.Renames().Strays(s.o.Tables) {
		if _, awaited := s.o.RuleHistory.Awaited[t.From]; !awaited && !t.Written {
			tables = append(tables, binlog.RetiredTable{Name: binlog.TableName(t.To), Passed: func() { rules.NoteInsert(t.To) }})
		}
	}
	return tables
}

// describeStrays adds one problem for all of them.
func (s *session) describeStrays(found *findings) {
	strays := s.saver.rules.Renames().Strays(s.o.Tables).WithRows()
	if len(strays) == 0 {
		return
	}
	first := strays[0]
	since := time.UnixMicro(first.Micros).UTC()
	p := problem.Problem{
		ID: strays.ID(), Code: problem.TableRenamed, Blocks: true, Since: since,
		What: quote.Terminal(fmt.Sprintf("%s was renamed to %s, which has no rule, so its new rows wait in the binlog",
			first.From, first.To)),
		Subject: binlog.TableName(first.From).String(), Rows: problem.Rows{From: since},
	}
	if others := len(strays) - 1; others > 0 {
		p.Effects = []string{"so do the rows of " + quote.Count(others, "other renamed table")}
	}
	change := "add a rule for the new name, or a pattern with from: latest"
	if slices.Contains(s.o.Tables, first.From.String()) {
		change = "give its rule the new name"
	}
	p.Steps = problem.Steps{
		problem.Run(problem.Fix, change+", and see what to grant with", "outbox-relay check"),
		problem.Do("then reload; the rows since the rename are published in order").Restarting(),
		problem.Run(problem.GiveUp, "if those rows are not for this relay, run", "outbox-relay dismiss "+p.ID),
	}
	found.add(p)
}

// straysWithID returns the strays whose problem has that id, or nil.
func straysWithID(renames rulehistory.Renames, watched []string, id string) rulehistory.Strays {
	if strays := renames.Strays(watched).WithRows(); len(strays) > 0 && strays.ID() == id {
		return strays
	}
	return nil
}

// hasStrays reports whether the session or the stored checkpoint has the strays of that id.
func (r *Relay) hasStrays(id string) bool {
	if s := r.currentSession(); s != nil && straysWithID(s.saver.rules.Renames(), r.o.Tables, id) != nil {
		return true
	}
	c := r.history.last.Load()
	return c != nil && straysWithID(rulehistory.RenamesOf(rulehistory.Decode(c.RuleHistory)), r.o.Tables, id) != nil
}

func (s *session) dismissStrays(id string) {
	if strays := straysWithID(s.saver.rules.Renames(), s.o.Tables, id); strays != nil {
		s.saver.rules.Dismiss(strays)
	}
}
