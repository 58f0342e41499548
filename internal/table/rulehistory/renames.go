package rulehistory

import (
	"encoding/json"
	"slices"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/router"
)

// Rules select tables by name, so the relay stops publishing a table that is renamed to a name without a rule. That is
// right for a copy-and-swap migration, which renames the old table away and gives its name to a copy. But after a real
// rename, the table's new rows must not be lost. This file records the renames that the binlog shows, without acting on
// them, and the checkpoint stores the list as part of the rule history.
//
// For example, after "RENAME TABLE outbox TO events", the table waits for a rule. When the operator changes the rule to
// events, the rule has "followed" the rename (see FollowRenames). The relay then does a catch-up: it reads the
// transactions since the rename again, for this table alone.

const (
	// keptRenames is the number of recent renames that are kept, of columns and of tables each.
	keptRenames = 64
	// keptOpenRenames is the number of older table renames that are kept in addition, because their tables still wait for
	// a rule or are catching up. It is large because a migration may rename one table for each tenant.
	keptOpenRenames = 1000
)

// Renames lists the renames of watched tables and of their columns, oldest first. A copy of a Renames can be read
// without a lock, because updates replace its slices and GTID sets instead of changing them in place.
type Renames struct {
	Tables  []TableRename  `json:"tables,omitempty"`
	Columns []ColumnRename `json:"columns,omitempty"`
	// Vacated are the patterns whose rules were removed while their tables were being renamed one by one. Tables that
	// still match such a pattern have no rule.
	Vacated []router.TableName `json:"vacated,omitempty"`
}

// TableRename is an entry in the list of table renames. There are four kinds:
//   - A real rename from the binlog, which Note records.
//   - A real rename in poll mode (Polled). Polled rows stay in their table, so the table needs no catch-up.
//   - A replacement (Replaced), which NoteReplacements records. No table has changed its name.
//   - A table that kept its name but lost its rule, because it matches a vacated pattern (LeftBehind, From == To).
//
// The last two kinds are listed because their tables, too, have rows that no rule has published. Until a rule has
// followed the rename, an entry is removed if its table is dropped or renamed again, or if another table takes the old
// name, as happens in a copy-and-swap migration.
//
// If a rule already matches the new name of a real rename, the entry only records the rename, and none of the fields
// from Read on is set. Any other entry goes through these states:
//  1. Waiting for a rule (Read != nil). The entry is created in this state. Written and Dismissed may be set later.
//  2. Catching up (Passed != nil && !CaughtUp). FollowRenames has set Followed, Passed and Unread, and has cleared
//     Read, Resume and Layout. If there is nothing to read again, Passed and Unread stay nil, and the entry is
//     finished.
//  3. Caught up (CaughtUp). finishCatchUps sets this state. Passed and Unread remain set.
type TableRename struct {
	From     router.TableName `json:"from"`
	To       router.TableName `json:"to"`
	FoldCase bool             `json:"fold_case,omitempty"` // the server ignores the case of table names
	GTID     string           `json:"gtid"`                // the transaction of the rename
	Micros   int64            `json:"micros"`              // its commit time, in microseconds since 1970
	// Replaced means that From was not really renamed. The rules expected a rename from From to To, but a different table
	// appeared under the name To.
	Replaced bool `json:"replaced,omitempty"`
	// Polled means that a poller noticed the rename. The entry then has no GTID, and Read is an empty set while the table
	// waits for a rule.
	Polled bool `json:"polled,omitempty"`

	// Read has the transactions up to and including the rename. Resume is a position before the rename, from which a
	// catch-up can start. Both are nil unless the table waits for a rule.
	Read   *gtid.Set `json:"read,omitempty"`
	Resume *gtid.Set `json:"resume,omitempty"`
	// Layout has the table's columns just after the rename, which a catch-up needs to decode the rows. It is set only
	// while the table waits, and only if the binlog reader had the columns.
	Layout json.RawMessage `json:"layout,omitempty"`
	// Written is set once the waiting table has received a row. The relay then reports a problem. In poll mode, Written is
	// cleared again when the table has no pending rows.
	Written bool `json:"written,omitempty"`
	// Dismissed is set if the operator has dismissed that problem, and so does not want the table's rows.
	Dismissed bool `json:"dismissed,omitempty"`

	// Passed and Unread describe the table's catch-up, and are nil if there is none. Passed has the transactions that are
	// read again, and Unread has the part of Passed in which the table's rows are still to be published. For example,
	// Resume is 1-98, transaction 100 is the rename, and the rule follows at 1-150. Passed is 99-150, and Unread is
	// 101-150.
	Passed *gtid.Set `json:"passed,omitempty"`
	Unread *gtid.Set `json:"unread,omitempty"`
	// CaughtUp is set once a checkpoint contains all of Passed.
	CaughtUp bool `json:"caught_up,omitempty"`
	// Followed is set once a rule has followed the rename, even if the problem was dismissed.
	Followed bool `json:"followed,omitempty"`
}

// RenamesOf returns the renames in h. It returns no renames if h is nil.
func RenamesOf(h *History) Renames {
	if h == nil {
		return Renames{}
	}
	return h.Renames
}

// Note updates r for a DDL statement, and reports whether r has changed. It adds the statement's renames of watched
// tables and columns, and drops the earlier renames that the statement makes obsolete. watched are the tables and
// patterns of the rules. resume is a position before the statement. r keeps resume, so the caller must not modify it.
//
// A statement has one effect for each step. So "RENAME TABLE outbox TO old, copy TO outbox" first adds an entry for
// outbox, and then drops that entry again, because the name is back in use.
func (r *Renames) Note(s binlog.SchemaChange, watched []string, resume *gtid.Set) (changed bool) {
	for _, e := range s.Effects {
		// table is the table that the statement affects. For a rename, table is the new name and from is the old name.
		table, from := router.TableName(e.Table), router.TableName(e.From)
		switch {
		case e.Kind == ddl.Alter:
			rule := firstCoveringRule(watched, table, s.FoldCase)
			changed = rule != "" && r.addColumns(rule, e.Changes.Renamed()) || changed
		case e.Kind == ddl.Create, e.Kind == ddl.Copy:
			// A new table has taken the old name, so the rule applies to the new table. Copy is CREATE TABLE ... LIKE.
			changed = r.dropUnfollowed(func(t TableRename) bool { return t.sameName(t.From, table) }) || changed
		case e.Kind == ddl.Drop:
			// The renamed table is gone, so it no longer needs a rule. The same applies if its whole schema is dropped.
			changed = r.dropUnfollowed(func(t TableRename) bool { return t.sameName(t.To, table) }) || changed
		case e.Kind == ddl.DropSchema:
			changed = r.dropUnfollowed(func(t TableRename) bool {
				return t.sameName(t.To, router.TableName{Schema: table.Schema, Name: t.To.Name})
			}) || changed
		case e.Kind == ddl.Rename:
			// An earlier rename is obsolete if its old name is in use again, or if its table is renamed a second time.
			changed = r.dropUnfollowed(func(t TableRename) bool {
				return t.sameName(t.From, table) || t.sameName(t.To, from)
			}) || changed
			// The rename of a table that had no rule is not recorded. So a waiting table that is renamed a second time is left
			// without an entry.
			if firstCoveringRule(watched, from, s.FoldCase) == "" {
				continue
			}

			t := TableRename{From: from, To: table, FoldCase: s.FoldCase, GTID: s.GTID.String(), Micros: s.CommitMicros}
			if firstCoveringRule(watched, table, s.FoldCase) == "" { // the table now waits for a rule
				t.Read, t.Resume, t.Layout = s.Read.Clone(), resume, s.Renamed[catalog.TableName(table)]
			}
			changed = r.add(t) || changed
		}
	}
	return changed
}

// NoteReplacements handles an expected rename that does not happen. awaited maps old names to new names, for the rules
// that were changed ahead of a rename. If the statement makes a different table appear under a new name, for example
// with CREATE TABLE, NoteReplacements adds an entry with Replaced set, so that this table gets a catch-up too. Call
// Note first, so that a real rename is already recorded.
func (r *Renames) NoteReplacements(
	s binlog.SchemaChange, awaited map[router.TableName]router.TableName, resume *gtid.Set,
) (changed bool) {
	for from, to := range awaited {
		t := TableRename{
			From: from, To: to, FoldCase: s.FoldCase, GTID: s.GTID.String(), Micros: s.CommitMicros, Replaced: true,
			Read: s.Read, Resume: resume,
		}
		appears := func(e ddl.Effect) bool {
			return e.Kind != ddl.Drop && e.Kind != ddl.Truncate && t.sameName(router.TableName(e.Table), to)
		}

		// The statement shows that a table has the new name, and yet no entry for these names is waiting. Any effect other
		// than DROP and TRUNCATE counts as such a sign.
		if r.Waiting(from, to) < 0 && slices.ContainsFunc(s.Effects, appears) {
			changed = r.add(t) || changed
		}
	}
	return changed
}

// firstCoveringRule returns the first name or pattern in watched that matches a table, or "" if the table has no rule.
func firstCoveringRule(watched []string, table router.TableName, foldCase bool) string {
	for _, rule := range watched {
		if name, err := router.ParseTableName(rule); err == nil && name.Covers(table, foldCase) {
			return rule
		}
	}
	return ""
}

// sameName reports whether a and b name the same table. It ignores case if the server that logged the rename does.
func (t *TableRename) sameName(a, b router.TableName) bool {
	return a == b || t.FoldCase && strings.EqualFold(a.Schema, b.Schema) && strings.EqualFold(a.Name, b.Name)
}

// add appends a rename, and drops old entries to keep the list short. It ignores an entry with the GTID and the new
// name of an earlier one, because the relay can read the same statement again after a restart or a rewind. Polled
// entries have no GTID, so for them the new name alone decides.
func (r *Renames) add(t TableRename) (added bool) {
	if slices.ContainsFunc(r.Tables, func(old TableRename) bool { return old.GTID == t.GTID && old.To == t.To }) {
		return false
	}

	// Keep the most recent renames. Of the older renames, keep only those whose tables wait for a rule or are catching up.
	all := append(slices.Clone(r.Tables), t)
	recent := newest(all, keptRenames)
	open := slices.DeleteFunc(all[:len(all)-len(recent)], func(old TableRename) bool {
		return old.Read == nil && (old.Passed == nil || old.CaughtUp)
	})
	r.Tables = slices.Concat(newest(open, keptOpenRenames), recent)
	return true
}

// newest returns the last n elements of list, or the whole list if it is shorter.
func newest[T any](list []T, n int) []T { return list[max(len(list)-n, 0):] }

// dropUnfollowed removes the renames for which matches returns true, unless a rule has already followed them.
func (r *Renames) dropUnfollowed(matches func(TableRename) bool) (dropped bool) {
	before := len(r.Tables)
	r.Tables = slices.DeleteFunc(slices.Clone(r.Tables), func(t TableRename) bool { return !t.Followed && matches(t) })
	return len(r.Tables) < before
}

// Waiting returns the index in r.Tables of the rename between two names, if the table still waits for a rule. Otherwise
// it returns -1.
func (r Renames) Waiting(from, to router.TableName) int {
	return slices.IndexFunc(r.Tables, func(t TableRename) bool {
		return t.Read != nil && t.sameName(t.From, from) && t.sameName(t.To, to)
	})
}

// Within reports whether a position includes the transaction of the rename. It returns false if t has no GTID.
func (t *TableRename) Within(position *gtid.Set) bool {
	id, err := gtid.Parse(t.GTID)
	return err == nil && position.Contains(id)
}

// NameNow returns the current name of the table that had the given name at a commit time, in microseconds since 1970.
// It applies the renames since that time in order, so after the renames a to b and b to c, it returns c for a.
func (r Renames) NameNow(table router.TableName, micros int64) router.TableName {
	for _, t := range r.Tables {
		// Only the first two kinds of TableRename change a table's name.
		changedName := !t.Replaced && !t.LeftBehind()
		if changedName && micros <= t.Micros && t.sameName(t.From, table) {
			table, micros = t.To, t.Micros
		}
	}
	return table
}

// RenamedTo is like NameNow, but applies all recorded renames. If the table was not renamed, its name is returned.
func (r Renames) RenamedTo(table catalog.TableName) catalog.TableName {
	return catalog.TableName(r.NameNow(router.TableName(table), 0))
}

// FormerNames returns the old names of the tables whose rules have followed a rename. The older part of the binlog has
// the rows of these tables under the old names.
func (r Renames) FormerNames() (names []catalog.TableName) {
	for _, t := range r.Tables {
		// As in NameNow, only real renames count.
		if t.Followed && !t.Replaced && !t.LeftBehind() {
			names = append(names, catalog.TableName(t.From))
		}
	}
	return names
}

// CatchUps returns the unfinished catch-ups, for a binlog reader. If finished is set, it also returns the finished
// catch-ups. The marker needs these too, because its reader runs behind the relay.
func (r Renames) CatchUps(finished bool) (all []binlog.CatchUp) {
	for _, t := range r.Tables {
		if t.Passed != nil && (finished || !t.CaughtUp) {
			all = append(all, binlog.CatchUp{Table: catalog.TableName(t.To), Passed: t.Passed, Unread: t.Unread})
		}
	}
	return all
}

// finishCatchUps sets CaughtUp on each catch-up whose transactions are all in position. If an operator later rewinds
// the checkpoint into these transactions, the relay then reads all tables, and not only the renamed table.
func (r *Renames) finishCatchUps(position *gtid.Set) (changed bool) {
	for i, t := range r.Tables {
		if t.Passed != nil && !t.CaughtUp && position.ContainsSet(t.Passed) {
			r.Tables = slices.Clone(r.Tables)
			r.Tables[i].CaughtUp, changed = true, true
		}
	}
	return changed
}
