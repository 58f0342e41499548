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
// All methods in this file are safe for concurrent use.

// NotePolledRename records that a polled table was renamed. watched are the tables and patterns of the rules, and
// foldCase says whether the server ignores the case of table names.
func (r *Recorder) NotePolledRename(from, to router.TableName, watched []string, foldCase bool, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()

	t := TableRename{From: from, To: to, FoldCase: foldCase, Micros: now.UnixMicro(), Polled: true}
	if firstCoveringRule(watched, to, foldCase) == "" {
		t.Read = new(gtid.Set) // no rule matches the new name, so the table waits for a rule
	}

	// add ignores a rename if the list has an entry with the same GTID and the same new name. Polled renames all have an
	// empty GTID, so first remove an earlier polled rename to this name.
	r.renames.dropUnfollowed(func(old TableRename) bool { return old.Polled && old.To == to })
	r.renames.add(t)
	r.renamesChanged = true
}

// NotePending records whether a table without a rule has pending rows. The poller calls it for two kinds of table:
//   - A renamed table, which already has an entry.
//   - A table of a vacated pattern. For example, an operator renames the tables outbox_* to events_* one by one, and
//     changes the rule when only half are done. The pattern outbox_* is then "vacated", and its remaining tables have
//     no rule. Such a table gets its entry when it first has pending rows, as a rename to its own name.
func (r *Recorder) NotePending(table router.TableName, pending bool, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()

	// Find the entry in which the table waits for a rule. mutableRename sets renamesChanged itself.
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
