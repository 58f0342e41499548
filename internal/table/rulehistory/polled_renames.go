package rulehistory

import (
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/router"
)

// In poll mode, no binlog shows that a table was renamed. If no rule matches the new name, the table's rows would stay
// pending without anyone noticing. The poller therefore reports what it observes to the Recorder, which keeps the list
// of renames (TableRename) in the checkpoint, so that the relay can report a problem for such a table.
//
// A TableRename whose Read field is not nil stands for a table that waits for a rule. In binlog mode, Read is the
// position from which to catch up. Polled rows stay in their table, so the methods here set Read to an empty set. All
// of these methods are safe for concurrent use.

// NotePolledRename records that a polled table was renamed. watched are the tables and patterns of the rules, and
// foldCase says whether the server ignores the case of table names.
func (r *Recorder) NotePolledRename(from, to router.TableName, watched []string, foldCase bool, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()

	t := TableRename{From: from, To: to, FoldCase: foldCase, Micros: now.UnixMicro(), Polled: true}
	if firstCoveringRule(watched, to, foldCase) == "" {
		t.Read = new(gtid.Set) // no rule matches the new name, so the table waits for a rule
	}

	// Remove any earlier rename to the same name. Polled renames have no GTID, so add would take t for a duplicate.
	// dropUnfollowed removes the matching entries, except those whose rule has already been changed to the new name.
	r.renames.dropUnfollowed(func(old TableRename) bool { return old.Polled && old.To == to })
	r.renames.add(t)
	r.renamesChanged = true
}

// NotePending records whether a table without a rule has pending rows. Either the table was renamed, or it still has
// its name and matches a vacated pattern, whose rule was removed before all of its tables had been renamed. A table of
// the second kind gets its entry when it first has pending rows, as a rename to its own name.
func (r *Recorder) NotePending(table router.TableName, pending bool, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()

	// Find the entry in which the table waits for a rule. Its field Written makes the relay report the problem, so it
	// follows pending. mutableRename also notes that the list must be saved.
	i := slices.IndexFunc(r.renames.Tables, func(t TableRename) bool { return t.Polled && t.Read != nil && t.To == table })
	switch {
	case i >= 0 && r.renames.Tables[i].Written != pending:
		r.mutableRename(i).Written = pending
	case i < 0 && pending:
		t := TableRename{From: table, To: table, Micros: now.UnixMicro(), Polled: true, Read: new(gtid.Set), Written: true}
		r.renamesChanged = r.renames.add(t) || r.renamesChanged
	}
}

// KeepPolled removes the entries of polled tables that no longer need a rule. That is the case if the table no longer
// exists, or if another table has taken its old name, as happens in a copy-and-swap migration. exists reports whether
// the server has a table.
func (r *Recorder) KeepPolled(exists func(router.TableName) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.renamesChanged = r.renames.dropUnfollowed(func(t TableRename) bool {
		if waitsForRule := t.Polled && t.Read != nil; !waitsForRule {
			return false
		}

		// LeftBehind is true for a table of a vacated pattern (see NotePending). From and To are then the same name, so the
		// existence of From does not show that another table has taken it.
		return !exists(t.To) || !t.LeftBehind() && exists(t.From)
	}) || r.renamesChanged
}
