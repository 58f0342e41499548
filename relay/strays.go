package relay

import (
	"outbox-relay/binlog"
	"outbox-relay/internal/problem/stored"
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
	if strays := s.strays(); len(strays) > 0 {
		found.add(stored.OfStrays(strays, s.o.Tables))
	}
}

// strays returns the renamed tables that the next checkpoint lists.
func (s *session) strays() rulehistory.Strays {
	return s.saver.rules.Renames().Strays(s.o.Tables).WithRows()
}
