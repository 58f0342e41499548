package binlog

import "slices"

// RetiredTable is a table or pattern that is no longer watched, and should get no more rows.
type RetiredTable struct {
	Name TableName
	// Passed reports an insert, before Next returns its transaction. It must not block.
	Passed func()
	// Inserted, if set, is called instead of Passed, with the name of the table.
	Inserted func(TableName)
}

// retire implements SchemaChange.Retire.
func (r *Reader) retire(table RetiredTable) {
	if !slices.ContainsFunc(r.o.Retired, func(t RetiredTable) bool { return t.Name == table.Name }) {
		r.o.Retired = append(slices.Clip(r.o.Retired), table)
	}
}

// retired returns the entry of Options.Retired for an unwatched table, or nil.
func (r *Reader) retired(schema, table []byte) *RetiredTable {
	for i := range r.o.Retired {
		if t := &r.o.Retired[i]; t.Name.Matches(schema, table, r.watched.fold) {
			if r.catchUps != nil && r.readBefore(t.Name) { // its rule has published these rows
				return nil
			}
			if t.Inserted == nil {
				return t
			}
			name := TableName{Schema: string(schema), Name: string(table)}
			return &RetiredTable{Name: name, Passed: func() { t.Inserted(name) }}
		}
	}
	return nil
}

// noteRetired reports an insert if the table with that id is retired.
func (r *Reader) noteRetired(id uint64) {
	if r.group.known || r.searching {
		return
	}
	for _, m := range r.group.maps {
		if m.id == id && m.retired != nil {
			m.retired.Passed()
		}
	}
}
