package rulehistory

import (
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/router"
)

// This file records what a poller finds out about renames. Its strays wait in their tables, so they need no position.
// The methods are safe for concurrent use.

// NotePolledRename records that a polled table has got another name. watched are the rules' tables and patterns.
func (r *Recorder) NotePolledRename(from, to router.TableName, watched []string, foldCase bool, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	t := TableRename{From: from, To: to, FoldCase: foldCase, Micros: now.UnixMicro(), Polled: true}
	if firstCoveringRule(watched, to, foldCase) == "" {
		t.Read = new(gtid.Set)
	}
	r.renames.dropUnfollowed(func(old TableRename) bool { return old.Polled && old.To == to })
	r.renames.add(t)
	r.renamesChanged = true
}

// NotePending records whether a stray, or a table of a vacated pattern, has pending rows.
func (r *Recorder) NotePending(table router.TableName, pending bool, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := slices.IndexFunc(r.renames.Tables, func(t TableRename) bool { return t.Polled && t.Read != nil && t.To == table })
	switch {
	case i >= 0 && r.renames.Tables[i].Written != pending:
		r.mutableRename(i).Written = pending
	case i < 0 && pending:
		t := TableRename{From: table, To: table, Micros: now.UnixMicro(), Polled: true, Read: new(gtid.Set), Written: true}
		r.renamesChanged = r.renames.add(t) || r.renamesChanged
	}
}

// KeepPolled forgets the strays that no longer exist, and those whose old name has come back, as it does in a
// copy-and-swap migration.
func (r *Recorder) KeepPolled(exists func(router.TableName) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.renamesChanged = r.renames.dropUnfollowed(func(t TableRename) bool {
		if waitsForRule := t.Polled && t.Read != nil; !waitsForRule {
			return false
		}
		return !exists(t.To) || !t.LeftBehind() && exists(t.From)
	}) || r.renamesChanged
}
