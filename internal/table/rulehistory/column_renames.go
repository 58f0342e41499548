package rulehistory

import (
	"errors"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/router"
)

// A column is rarely renamed at the same moment as the rule that uses it is changed. After "RENAME COLUMN body TO
// payload", a rule that still uses body would not fit the new rows, and a rule that uses payload would not fit the
// older rows in the binlog. Either mismatch would halt the relay. This file therefore records the renames of columns in
// Renames, which the checkpoint stores, and looks for a missing column under its earlier and later names. The relay,
// the check command and the code that verifies rows all call Bind.

// ColumnRename records that a column was renamed. If the rule has a pattern, one entry serves all of its tables.
type ColumnRename struct {
	Table string `json:"table"` // the table or pattern of the rule
	From  string `json:"from"`
	To    string `json:"to"`
}

// addColumns records the columns that one ALTER TABLE has renamed. rule is the table or pattern of the table's rule.
func (r *Renames) addColumns(rule string, renamed []ddl.RenamedColumn) (changed bool) {
	for _, c := range renamed {
		changed = r.addColumn(ColumnRename{Table: rule, From: c.From, To: c.To}) || changed
	}
	return changed
}

// addColumn records a rename unless it is already known. Only the newest keptRenames entries are kept.
func (r *Renames) addColumn(c ColumnRename) (added bool) {
	if slices.Contains(r.Columns, c) {
		return false
	}

	// Clip makes append copy the list, which other copies of r may share.
	r.Columns = newest(append(slices.Clip(r.Columns), c), keptRenames)
	return true
}

// Bind matches the rules with the columns of a table, like [router.Router.Bind]. If the rules use a column that the
// table does not have, Bind also looks for the column under its other names. If that fails too, Bind returns the error
// about the first missing column. It does not change t.
func (r Renames) Bind(rules *router.Router, t *event.Table) (*router.Binding, error) {
	b, firstErr := rules.Bind(t)

	// Each iteration gives one column the name that the rules expect, in a copy of t, and then binds again.
	var renamed []int // the indexes of the columns that were given another name
	for err := firstErr; err != nil; b, err = rules.Bind(t) {
		missing, ok := errors.AsType[*router.ColumnError](err)
		if !ok {
			return nil, err
		}

		i := r.indexByOtherName(t, missing.Column)
		if i < 0 || slices.Contains(renamed, i) { // one column cannot serve under two names
			return nil, firstErr
		}

		renamed = append(renamed, i)
		t = new(*t)
		t.Columns = slices.Clone(t.Columns)
		t.Columns[i].Name = missing.Column
	}
	return b, nil
}

// indexByOtherName returns the index of the column of t that had the given name earlier, or that will get the name
// later. It returns -1 if there is no such column.
//
// The search follows the renames forwards and then backwards, but never mixes the two directions. For example, if a was
// renamed to x, and much later b was renamed to x, a mixed search would get from a to b, which is a different column.
// Only the renames whose table or pattern matches t are followed, which is what covers tests.
func (r Renames) indexByOtherName(t *event.Table, column string) int {
	table := router.TableName{Schema: t.Schema, Name: t.Name}
	index := func(name string) int {
		return slices.IndexFunc(t.Columns, func(c event.Column) bool { return strings.EqualFold(c.Name, name) })
	}

	// The table may have a later name than the rule uses.
	name := column
	for _, c := range r.Columns {
		if covers(c.Table, table) && strings.EqualFold(c.From, name) {
			if name = c.To; index(name) >= 0 {
				return index(name)
			}
		}
	}

	// The table may have an earlier name than the rule uses.
	name = column
	for _, c := range slices.Backward(r.Columns) {
		if covers(c.Table, table) && strings.EqualFold(c.To, name) {
			if name = c.From; index(name) >= 0 {
				return index(name)
			}
		}
	}
	return -1
}
