package rulehistory

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"outbox-relay/router"
)

// If a table is renamed to a name that no rule matches, the relay no longer publishes its rows. That is harmless if the
// table was only set aside, for example as a backup. But if the application inserts into the renamed table, an operator
// must add a rule or dismiss the problem. This file selects such tables from Renames, so that the relay and the status
// command can report them as one problem. It also has the methods with which a session's Recorder records the first
// INSERT and the dismissal.

// UnwatchedRenames lists the renames that have left their tables without a rule.
type UnwatchedRenames []TableRename

// Strays returns the entries of the tables that have lost their rule and still wait for a new one. watched are the
// tables and patterns of the rules. A table can lose its rule in two ways:
//   - The table was renamed, and watched matches the old name but not the new name.
//   - The table kept its name while the other tables of its pattern were renamed, and the pattern's rule was removed.
//     Its entry has From equal to To, which is what LeftBehind tests.
func (r Renames) Strays(watched []string) (unwatched UnwatchedRenames) {
	for _, t := range r.Tables {
		// Replaced means that the rules expected a rename, but a different table appeared under the name To. No table has
		// lost its rule in that case.
		if t.Read != nil && !t.Replaced && t.hasLostRule(watched) { // Read is set only while a table waits for a rule
			unwatched = append(unwatched, t)
		}
	}
	return unwatched
}

// hasLostRule reports whether the table had a rule before t, and has no rule under its current name.
func (t *TableRename) hasLostRule(watched []string) bool {
	hadRule := t.LeftBehind() || firstCoveringRule(watched, t.From, t.FoldCase) != ""
	return hadRule && firstCoveringRule(watched, t.To, t.FoldCase) == ""
}

// WithRows returns the renames that must be reported: the table has received rows since it lost its rule, and the
// operator has not dismissed the problem.
func (s UnwatchedRenames) WithRows() UnwatchedRenames {
	return slices.DeleteFunc(slices.Clone(s), func(t TableRename) bool { return !t.Written || t.Dismissed })
}

// ID returns the id of the problem that reports these tables. The id changes when a table is added to the list, so an
// operator cannot dismiss a table that the problem did not show.
func (s UnwatchedRenames) ID() string {
	sum := sha256.New()
	for _, t := range s {
		sum.Write([]byte(t.GTID + t.To.String()))
	}
	return hex.EncodeToString(sum.Sum(nil)[:4])
}

// HaveID reports whether s is not empty, and its problem has the given id.
func (s UnwatchedRenames) HaveID(id string) bool { return len(s) > 0 && s.ID() == id }

// DismissedIn does the work of Recorder.Dismiss on a stored checkpoint, without a running session. encoded must be the
// Checkpoint.RuleHistory from which s was read. DismissedIn returns the new value for that field.
func (s UnwatchedRenames) DismissedIn(encoded string) string {
	h := Decode(encoded)
	r := Recorder{renames: h.Renames}
	r.Dismiss(s)
	h.Renames = r.renames
	return h.encode()
}

// NoteInsert records that a table has received a row while it waits for a rule. Safe for concurrent use.
func (r *Recorder) NoteInsert(table router.TableName) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for i, t := range r.renames.Tables {
		// Only the table's first row changes its entry (Written), so later rows cause no further save of the checkpoint.
		if t.Read != nil && !t.Written && t.To == table {
			r.mutableRename(i).Written = true
		}
	}
}

// Dismiss records that the operator does not want the rows of these tables to be published. Safe for concurrent use.
func (r *Recorder) Dismiss(unwatched UnwatchedRenames) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, t := range unwatched {
		if i := r.renames.Waiting(t.From, t.To); i >= 0 {
			r.mutableRename(i).Dismissed = true
		}
	}
}

// mutableRename returns a pointer through which the caller may change the table rename at index i. It first copies the
// list, which other goroutines may be reading, and marks the renames as changed. The caller must hold r.mu.
func (r *Recorder) mutableRename(i int) *TableRename {
	r.renames.Tables, r.renamesChanged = slices.Clone(r.renames.Tables), true
	return &r.renames.Tables[i]
}

// Changed reports whether the renames have changed since State last encoded them for a checkpoint. If so, the relay
// saves a checkpoint even if its position has not moved. Safe for concurrent use.
func (r *Recorder) Changed() bool {
	if r == nil {
		return false
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	return r.renamesChanged
}
