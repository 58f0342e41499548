package rulehistory

import (
	"context"
	"slices"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/router"
)

// This file is about patterns that lose their rule while their tables are being renamed, one after the other. A table
// that is left behind becomes a stray that is renamed to its own name, so a new rule makes it catch up as any other.

// keptVacated bounds Renames.Vacated.
const keptVacated = 16

// vacatedPatterns returns the Renames.Vacated of a session that is about to claim c. A pattern from which no table has moved to
// one of today's rules was retired, and is left out.
func (o *Options) vacatedPatterns(ctx context.Context, c *checkpoint.Checkpoint, known Renames) []router.TableName {
	rules := o.Rules.tables()
	for _, to := range o.Awaited { // their rules run with the old names
		rules = append(rules, to.String())
	}
	hasRule := func(pattern router.TableName) bool { return router.Watches(rules, pattern.String()) }
	patterns := slices.DeleteFunc(slices.Clone(known.Vacated), hasRule)
	for _, text := range c.Tables {
		pattern, err := router.ParseTableName(text)
		if err != nil || !pattern.IsPattern() || hasRule(pattern) || slices.Contains(patterns, pattern) {
			continue
		}
		canReadAhead := !o.Polls && o.Unread != nil
		if known.hasRenameOutOf(pattern, rules) ||
			canReadAhead && o.Unread(ctx, c.GTIDSet, c.Tables).hasRenameOutOf(pattern, rules) {
			patterns = append(patterns, pattern)
		}
	}
	return newest(patterns, keptVacated)
}

// hasRenameOutOf reports whether a table was renamed out of a pattern, and into one of some rules.
func (r Renames) hasRenameOutOf(pattern router.TableName, rules []string) bool {
	return slices.ContainsFunc(r.Tables, func(t TableRename) bool {
		return pattern.Covers(t.From, t.FoldCase) && !pattern.Covers(t.To, t.FoldCase) &&
			firstCoveringRule(rules, t.To, t.FoldCase) != ""
	})
}

// IsVacated reports whether a vacated pattern covers a table, and none of the watched tables and patterns does.
func (r Renames) IsVacated(table router.TableName, watched []string, foldCase bool) bool {
	covers := func(pattern router.TableName) bool { return pattern.Covers(table, foldCase) }
	return slices.ContainsFunc(r.Vacated, covers) && firstCoveringRule(watched, table, foldCase) == ""
}

// LeftBehind reports whether the table still has its name, and has lost the rule of a vacated pattern.
func (t *TableRename) LeftBehind() bool { return t.From == t.To }

// NoteLeftBehind records that a table of a vacated pattern has got a row. position is before that row, and its last
// transaction committed at micros. Safe for concurrent use.
func (r *Recorder) NoteLeftBehind(table router.TableName, position *gtid.Set, micros int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.renames.Waiting(table, table) >= 0 {
		return
	}
	t := TableRename{From: table, To: table, Micros: micros, Read: position.Clone(), Written: true}
	for run := range position.Ranges() { // any transaction that a checkpoint has passed will do; see Within
		t.GTID = gtid.GTID{UUID: run.UUID, Tag: run.Tag, Number: run.Last}.String()
	}
	for _, c := range r.renames.CatchUps(false) { // the table had its rule when these were first read
		t.Read.AddSet(c.Passed)
	}
	t.Resume = t.Read
	r.renamesChanged = r.renames.add(t) || r.renamesChanged
}
