package rulehistory

import (
	"encoding/json"
	"slices"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/router"
)

const (
	// keptRenames bounds the renames of columns, and those of tables that need nothing more.
	keptRenames = 64
	// keptOpenRenames bounds those of tables that wait for a rule, or catch up. A migration may rename every tenant's.
	keptOpenRenames = 1000
)

// Renames are those that the binlog has shown for watched tables, oldest first. Their lists and sets are replaced,
// never changed.
type Renames struct {
	Tables  []TableRename  `json:"tables,omitempty"`
	Columns []ColumnRename `json:"columns,omitempty"`
	// Vacated are patterns that lost their rules before all their tables were renamed.
	Vacated []router.TableName `json:"vacated,omitempty"`
}

// TableRename is the rename of a watched table. It is dropped if the old name comes back before a rule has followed
// it, as in a copy-and-swap migration.
type TableRename struct {
	From     router.TableName `json:"from"`
	To       router.TableName `json:"to"`
	FoldCase bool             `json:"fold_case,omitempty"`
	GTID     string           `json:"gtid"`
	Micros   int64            `json:"micros"`
	// Replaced means that To is another table, which appeared while the rules awaited the rename of From to that name.
	Replaced bool `json:"replaced,omitempty"`
	// Polled means that a poller has noticed it. It has no GTID, and Read is empty while it waits.
	Polled bool `json:"polled,omitempty"`

	// Read has the transactions up to the rename, and Resume is a position before it. Both are nil unless the table
	// waits for a rule.
	Read   *gtid.Set `json:"read,omitempty"`
	Resume *gtid.Set `json:"resume,omitempty"`
	// Layout has the table's columns after the rename, while it waits and if the reader has known them.
	Layout json.RawMessage `json:"layout,omitempty"`
	// Written is set once the waiting table has got a row, and Dismissed if the operator does not want its rows.
	Written   bool `json:"written,omitempty"`
	Dismissed bool `json:"dismissed,omitempty"`

	// Passed and Unread are those of a binlog.CatchUp, or nil. CaughtUp is set once a checkpoint has reached their end.
	Passed   *gtid.Set `json:"passed,omitempty"`
	Unread   *gtid.Set `json:"unread,omitempty"`
	CaughtUp bool      `json:"caught_up,omitempty"`
	Followed bool      `json:"followed,omitempty"`
}

// RenamesOf returns the renames of h, which may be nil.
func RenamesOf(h *History) Renames {
	if h == nil {
		return Renames{}
	}
	return h.Renames
}

// Note adds what a statement has renamed. watched are the rules' tables and patterns, and resume is a position before
// the statement. It reports whether anything has changed.
func (r *Renames) Note(s binlog.SchemaChange, watched []string, resume *gtid.Set) (changed bool) {
	for _, e := range s.Effects {
		table, from := router.TableName(e.Table), router.TableName(e.From)
		switch {
		case e.Kind == ddl.Alter:
			rule := firstCoveringRule(watched, table, s.FoldCase)
			changed = rule != "" && r.addColumns(rule, e.Changes.Renamed()) || changed
		case e.Kind == ddl.Create, e.Kind == ddl.Copy:
			changed = r.dropUnfollowed(func(t TableRename) bool { return t.sameName(t.From, table) }) || changed
		case e.Kind == ddl.Drop:
			changed = r.dropUnfollowed(func(t TableRename) bool { return t.sameName(t.To, table) }) || changed
		case e.Kind == ddl.DropSchema:
			changed = r.dropUnfollowed(func(t TableRename) bool {
				return t.sameName(t.To, router.TableName{Schema: table.Schema, Name: t.To.Name})
			}) || changed
		case e.Kind == ddl.Rename:
			changed = r.dropUnfollowed(func(t TableRename) bool { return t.sameName(t.From, table) || t.sameName(t.To, from) }) || changed
			if firstCoveringRule(watched, from, s.FoldCase) == "" {
				continue
			}
			t := TableRename{From: from, To: table, FoldCase: s.FoldCase, GTID: s.GTID.String(), Micros: s.CommitMicros}
			if firstCoveringRule(watched, table, s.FoldCase) == "" {
				t.Read, t.Resume, t.Layout = s.Read.Clone(), resume, s.Renamed[binlog.TableName(table)]
			}
			changed = r.add(t) || changed
		}
	}
	return changed
}

// NoteReplacements records the tables that get an awaited name without that rename, so that they catch up too.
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
		if r.Waiting(from, to) < 0 && slices.ContainsFunc(s.Effects, appears) {
			changed = r.add(t) || changed
		}
	}
	return changed
}

// firstCoveringRule returns the first of the watched tables and patterns that covers a table, or "".
func firstCoveringRule(watched []string, table router.TableName, foldCase bool) string {
	for _, rule := range watched {
		if name, err := router.ParseTableName(rule); err == nil && name.Covers(table, foldCase) {
			return rule
		}
	}
	return ""
}

// sameName reports whether two names are the same on the server of the rename.
func (t *TableRename) sameName(a, b router.TableName) bool {
	return a == b || t.FoldCase && strings.EqualFold(a.Schema, b.Schema) && strings.EqualFold(a.Name, b.Name)
}

// add ignores a rename that is read for the second time.
func (r *Renames) add(t TableRename) (added bool) {
	if slices.ContainsFunc(r.Tables, func(old TableRename) bool { return old.GTID == t.GTID && old.To == t.To }) {
		return false
	}
	all := append(slices.Clone(r.Tables), t)
	recent := newest(all, keptRenames)
	open := slices.DeleteFunc(all[:len(all)-len(recent)], func(old TableRename) bool {
		return old.Read == nil && (old.Passed == nil || old.CaughtUp)
	})
	r.Tables = slices.Concat(newest(open, keptOpenRenames), recent)
	return true
}

func newest[T any](list []T, n int) []T { return list[max(len(list)-n, 0):] }

// dropUnfollowed removes the matching renames that no rule has followed.
func (r *Renames) dropUnfollowed(matches func(TableRename) bool) (dropped bool) {
	before := len(r.Tables)
	r.Tables = slices.DeleteFunc(slices.Clone(r.Tables), func(t TableRename) bool { return !t.Followed && matches(t) })
	return len(r.Tables) < before
}

// Waiting returns the index of the rename that has left a table without a rule under the name to, or -1.
func (r Renames) Waiting(from, to router.TableName) int {
	return slices.IndexFunc(r.Tables, func(t TableRename) bool {
		return t.Read != nil && t.sameName(t.From, from) && t.sameName(t.To, to)
	})
}

// Within reports whether a position has passed the rename.
func (t *TableRename) Within(position *gtid.Set) bool {
	id, err := gtid.Parse(t.GTID)
	return err == nil && position.Contains(id)
}

// NameNow returns today's name of the table that had a name at a commit time.
func (r Renames) NameNow(table router.TableName, micros int64) router.TableName {
	for _, t := range r.Tables {
		changedName := !t.Replaced && !t.LeftBehind()
		if changedName && micros <= t.Micros && t.sameName(t.From, table) {
			table, micros = t.To, t.Micros
		}
	}
	return table
}

// RenamedTo returns the name that a table has got, or else its argument.
func (r Renames) RenamedTo(table binlog.TableName) binlog.TableName {
	return binlog.TableName(r.NameNow(router.TableName(table), 0))
}

// FormerNames returns the tables whose rules have followed them to another name.
func (r Renames) FormerNames() (names []binlog.TableName) {
	for _, t := range r.Tables {
		if t.Followed && !t.Replaced && !t.LeftBehind() {
			names = append(names, binlog.TableName(t.From))
		}
	}
	return names
}

// CatchUps returns the unfinished catch-ups. With finished it returns all, for a reader that lags behind the relay.
func (r Renames) CatchUps(finished bool) (all []binlog.CatchUp) {
	for _, t := range r.Tables {
		if t.Passed != nil && (finished || !t.CaughtUp) {
			all = append(all, binlog.CatchUp{Table: binlog.TableName(t.To), Passed: t.Passed, Unread: t.Unread})
		}
	}
	return all
}

// finishCatchUps finishes the catch-ups that a position has completed, so that a later rewind reads all tables.
func (r *Renames) finishCatchUps(position *gtid.Set) (changed bool) {
	for i, t := range r.Tables {
		if t.Passed != nil && !t.CaughtUp && position.ContainsSet(t.Passed) {
			r.Tables = slices.Clone(r.Tables)
			r.Tables[i].CaughtUp, changed = true, true
		}
	}
	return changed
}
