package rulehistory

import (
	"errors"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/router"
)

// ColumnRename is the rename of a column. The tables of a pattern share one.
type ColumnRename struct {
	Table string `json:"table"` // or a pattern
	From  string `json:"from"`
	To    string `json:"to"`
}

func (r *Renames) addColumns(rule string, renamed []ddl.RenamedColumn) (changed bool) {
	for _, c := range renamed {
		changed = r.addColumn(ColumnRename{Table: rule, From: c.From, To: c.To}) || changed
	}
	return changed
}

func (r *Renames) addColumn(c ColumnRename) (added bool) {
	if slices.Contains(r.Columns, c) {
		return false
	}
	r.Columns = newest(append(slices.Clip(r.Columns), c), keptRenames)
	return true
}

// Bind is [router.Router.Bind], except that a column which the table lacks is also looked for under its other names.
func (r Renames) Bind(rules *router.Router, t *event.Table) (*router.Binding, error) {
	b, firstErr := rules.Bind(t)
	var renamed []int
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

// indexByOtherName returns the index of the column that had or will have a name, or -1. It follows the renames in one
// direction at a time, so two columns that have had the same name are not taken for each other.
func (r Renames) indexByOtherName(t *event.Table, column string) int {
	table := router.TableName{Schema: t.Schema, Name: t.Name}
	index := func(name string) int {
		return slices.IndexFunc(t.Columns, func(c event.Column) bool { return strings.EqualFold(c.Name, name) })
	}
	name := column
	for _, c := range r.Columns {
		if covers(c.Table, table) && strings.EqualFold(c.From, name) {
			if name = c.To; index(name) >= 0 {
				return index(name)
			}
		}
	}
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
