package rulehistory

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"outbox-relay/router"
)

// UnwatchedRenames are the renames that have taken tables away from their rules.
type UnwatchedRenames []TableRename

// Strays returns the renames whose old name is among the watched tables and patterns, and whose new name is not. It
// also returns the tables that a vacated pattern has left behind, until they have a rule.
func (r Renames) Strays(watched []string) (unwatched UnwatchedRenames) {
	for _, t := range r.Tables {
		if t.Read != nil && !t.Replaced && t.hasLostRule(watched) {
			unwatched = append(unwatched, t)
		}
	}
	return unwatched
}

func (t *TableRename) hasLostRule(watched []string) bool {
	hadRule := t.LeftBehind() || firstCoveringRule(watched, t.From, t.FoldCase) != ""
	return hadRule && firstCoveringRule(watched, t.To, t.FoldCase) == ""
}

// WithRows returns those whose new rows wait for a rule. A table that was only put aside has none.
func (s UnwatchedRenames) WithRows() UnwatchedRenames {
	return slices.DeleteFunc(slices.Clone(s), func(t TableRename) bool { return !t.Written || t.Dismissed })
}

// ID identifies the problem of these renamed tables. It changes when one is added.
func (s UnwatchedRenames) ID() string {
	sum := sha256.New()
	for _, t := range s {
		sum.Write([]byte(t.GTID + t.To.String()))
	}
	return hex.EncodeToString(sum.Sum(nil)[:4])
}

// HaveID reports whether there are any, and their problem has that id.
func (s UnwatchedRenames) HaveID(id string) bool { return len(s) > 0 && s.ID() == id }

// DismissedIn is Recorder.Dismiss for the Checkpoint.RuleHistory that the strays are from. It returns the new value.
func (s UnwatchedRenames) DismissedIn(encoded string) string {
	h := Decode(encoded)
	r := Recorder{renames: h.Renames}
	r.Dismiss(s)
	h.Renames = r.renames
	return h.encode()
}

// NoteInsert records that a table has got a row while it waits for a rule. Safe for concurrent use.
func (r *Recorder) NoteInsert(table router.TableName) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, t := range r.renames.Tables {
		if t.Read != nil && !t.Written && t.To == table {
			r.mutableRename(i).Written = true
		}
	}
}

// Dismiss records that the rows of some strays are not wanted. Safe for concurrent use.
func (r *Recorder) Dismiss(unwatched UnwatchedRenames) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, t := range unwatched {
		if i := r.renames.Waiting(t.From, t.To); i >= 0 {
			r.mutableRename(i).Dismissed = true
		}
	}
}

// mutableRename returns a rename that the caller may change. mu is held.
func (r *Recorder) mutableRename(i int) *TableRename {
	r.renames.Tables, r.renamesChanged = slices.Clone(r.renames.Tables), true
	return &r.renames.Tables[i]
}

// Changed reports whether the renames differ from those of the last State. Safe for concurrent use.
func (r *Recorder) Changed() bool {
	if r == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.renamesChanged
}
