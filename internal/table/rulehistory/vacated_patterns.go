package rulehistory

import (
	"context"
	"slices"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/router"
)

// Suppose that an operator renames the tables of the pattern shop.outbox_* to shop.events_*, one by one, and changes
// the rule when only half are done. The remaining tables still receive rows, but have no rule, and their rows would be
// lost unnoticed. The old pattern is then called "vacated", and the checkpoint keeps it in Renames.Vacated.
//
// The relay watches for INSERTs into the tables of a vacated pattern, and reports them to the Recorder. The Recorder
// adds such a table as a TableRename from its name to the same name. From then on it is handled like any table that was
// renamed away from its rule: the relay reports a problem, and once the table has a rule again, the relay reads the
// binlog again for the rows that it did not publish.

// keptVacated limits the length of Renames.Vacated.
const keptVacated = 16

// vacatedPatterns returns Renames.Vacated for a new session that continues from c. known are the renames stored in c.
//
// A removed pattern counts as vacated only if at least one of its tables was renamed to a name that has a rule.
// Otherwise the operator simply wants to stop publishing the pattern's tables.
func (o *Options) vacatedPatterns(ctx context.Context, c *checkpoint.Checkpoint, known Renames) []router.TableName {
	rules := o.Rules.tables()
	// o.Awaited maps old table names to new names, for the rules that were changed before the relay has read the rename.
	// o.Rules has only the old names of those tables, so add the new names.
	for _, to := range o.Awaited {
		rules = append(rules, to.String())
	}
	hasRule := func(pattern router.TableName) bool { return router.Watches(rules, pattern.String()) }

	// A pattern that was already vacated stays so until it has a rule again.
	patterns := slices.DeleteFunc(slices.Clone(known.Vacated), hasRule)

	// Check each pattern that the previous session watched, and that no longer has a rule.
	for _, text := range c.Tables {
		pattern, err := router.ParseTableName(text)
		if err != nil || !pattern.IsPattern() || hasRule(pattern) || slices.Contains(patterns, pattern) {
			continue
		}

		// The first rename may be in the part of the binlog that the relay has not read yet. o.Unread blocks while it reads
		// that part, and returns the renames in it. Poll mode has no binlog to read.
		canReadAhead := !o.Polls && o.Unread != nil
		if known.hasRenameOutOf(pattern, rules) ||
			canReadAhead && o.Unread(ctx, c.GTIDSet, c.Tables).hasRenameOutOf(pattern, rules) {
			patterns = append(patterns, pattern)
		}
	}
	return newest(patterns, keptVacated)
}

// hasRenameOutOf reports whether a table was renamed from a name that matches pattern to a name that does not, and the
// new name matches one of the tables and patterns in rules.
func (r Renames) hasRenameOutOf(pattern router.TableName, rules []string) bool {
	return slices.ContainsFunc(r.Tables, func(t TableRename) bool {
		return pattern.Covers(t.From, t.FoldCase) && !pattern.Covers(t.To, t.FoldCase) &&
			firstCoveringRule(rules, t.To, t.FoldCase) != ""
	})
}

// IsVacated reports whether a table matches a vacated pattern and has no rule. watched are the tables and patterns of
// the rules, and foldCase says whether the server ignores the case of table names.
func (r Renames) IsVacated(table router.TableName, watched []string, foldCase bool) bool {
	covers := func(pattern router.TableName) bool { return pattern.Covers(table, foldCase) }
	return slices.ContainsFunc(r.Vacated, covers) && firstCoveringRule(watched, table, foldCase) == ""
}

// LeftBehind reports whether t stands for a table of a vacated pattern, and not for a real rename. The table was "left
// behind" in the sense that it kept its name while other tables of the pattern were renamed, and so lost its rule. The
// name has nothing to do with leftover rows.
func (t *TableRename) LeftBehind() bool { return t.From == t.To }

// NoteLeftBehind records that a row was inserted into a table of a vacated pattern, which has kept its old name and has
// no rule (see LeftBehind). position must be before that row, and micros is the commit time of the last transaction in
// position. Further calls have no effect while the table waits for a rule. Safe for concurrent use.
func (r *Recorder) NoteLeftBehind(table router.TableName, position *gtid.Set, micros int64) {
	r.mu.Lock()
	defer r.mu.Unlock()

	// An earlier call has already added the table, as a rename to its own name.
	if r.renames.Waiting(table, table) >= 0 {
		return
	}

	// Read has the transactions whose rows need not be published when the table gets a rule again.
	t := TableRename{From: table, To: table, Micros: micros, Read: position.Clone(), Written: true}

	// Callers use TableRename.Within to check that the checkpoint is past a rename, which needs a GTID. There is no RENAME
	// statement here, so any transaction in position will do.
	for run := range position.Ranges() {
		t.GTID = gtid.GTID{UUID: run.UUID, Tag: run.Tag, Number: run.Last}.String()
	}

	// position may have been moved back so that another table can catch up. This table still had its rule when those
	// transactions were first read, so its rows in them are already published.
	const includeFinished = false
	for _, c := range r.renames.CatchUps(includeFinished) {
		t.Read.AddSet(c.Passed)
	}

	// A catch-up for this table will start from Resume.
	t.Resume = t.Read
	r.renamesChanged = r.renames.add(t) || r.renamesChanged
}
