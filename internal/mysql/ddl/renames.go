package ddl

import "strings"

// RenamedColumn is a column that RENAME COLUMN or CHANGE has given another name.
type RenamedColumn struct{ From, To string }

// Renamed returns the columns that get another name.
func (a *Changes) Renamed() (renamed []RenamedColumn) {
	for _, c := range a.clauses {
		renames := c.action == renameColumn || c.action == redefineColumn
		if renames && !strings.EqualFold(c.old, c.column.Name) {
			renamed = append(renamed, RenamedColumn{From: c.old, To: c.column.Name})
		}
	}
	return renamed
}
