package binlog

import (
	"bytes"
	"slices"
	"unicode/utf8"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/wildcard"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlsession"
)

// watched is the set of watched tables, with the latest columns of each.
type watched struct {
	fold     bool // names are case-insensitive: the server's lower_case_table_names is not 0
	tables   []watchedTable
	patterns []catalog.TableName
	// matched holds the tables seen so far that match patterns, by their names in the binlog.
	matched map[string]*watchedTable
	key     []byte // scratch space for a key of matched

	format  event.FormatDescription // of the binlog file being read
	dialect dialect
}

// ignoreCase and matchCase say how a name is compared with a pattern.
const ignoreCase, matchCase = true, false

// maxMatched bounds watched.matched. At the limit it is cleared, and each table's next TABLE_MAP is parsed again.
const maxMatched = 2000

type watchedTable struct {
	name          catalog.TableName
	schema, table []byte
	// body is the last TABLE_MAP without its table id. columns keeps its identity while body is unchanged, so callers bind
	// to a table's columns once per definition, not once per transaction.
	body    []byte
	columns *event.Table
}

func newWatched(tables []catalog.TableName) watched {
	var w watched
	for _, t := range tables {
		if t.IsPattern() {
			w.patterns = append(w.patterns, t)
			continue
		}
		w.tables = append(w.tables, watchedTable{name: t, schema: []byte(t.Schema), table: []byte(t.Name)})
	}
	return w
}

// caseDuplicates returns two watched tables whose names differ only in case. On a server that ignores case, all their
// rows would get the first one's name.
func (w *watched) caseDuplicates() (a, b catalog.TableName, found bool) {
	for i, later := range w.tables {
		for _, earlier := range w.tables[:i] {
			if bytes.EqualFold(later.schema, earlier.schema) && bytes.EqualFold(later.table, earlier.table) {
				return earlier.name, later.name, true
			}
		}
	}
	return a, b, false
}

func (w *watched) empty() bool { return len(w.tables) == 0 && len(w.patterns) == 0 }

// find returns the watched table of that name, or nil.
func (w *watched) find(schema, table []byte) *watchedTable {
	t, _ := w.lookUp(schema, table)
	return t
}

// lookUp returns the watched table of that name. If there is none, variantOf is a rule's table or pattern that would
// match if case were ignored, or nil. It runs for every table map and allocates nothing for an unwatched table.
func (w *watched) lookUp(schema, table []byte) (found *watchedTable, variantOf *catalog.TableName) {
	for i := range w.tables {
		t := &w.tables[i]
		if len(t.table) != len(table) || len(t.schema) != len(schema) {
			continue
		}
		if bytes.Equal(t.table, table) && bytes.Equal(t.schema, schema) {
			return t, nil
		}
		if !prefixDiffers(t.name.Name, table) && bytes.EqualFold(t.table, table) && bytes.EqualFold(t.schema, schema) {
			if w.fold {
				return t, nil
			}
			variantOf = &t.name
		}
	}
	for i := range w.patterns {
		if p := &w.patterns[i]; !prefixDiffers(p.Name, table) && p.Matches(schema, table, ignoreCase) {
			if w.fold || p.Matches(schema, table, matchCase) {
				return w.match(schema, table), nil
			}
			variantOf = p
		}
	}
	return nil, variantOf
}

// prefixDiffers reports whether the ASCII text before the pattern's first wildcard rules the name out in any case. It
// is inlined, and spares most unwatched tables the full comparison.
func prefixDiffers(pattern string, name []byte) bool {
	const caseBit = 'a' ^ 'A'
	for i := 0; i < len(pattern) && i < len(name) && pattern[i] != wildcard.Any; i++ {
		if (pattern[i]^name[i])&^caseBit != 0 {
			// Bytes outside ASCII may differ and still be the same letter, so they rule nothing out.
			return pattern[i]|name[i] < utf8.RuneSelf
		}
	}
	return false
}

// setFormat records the format of a new binlog file. The same table map may mean something else when another server
// version wrote it.
func (w *watched) setFormat(format event.FormatDescription) {
	if format.ServerVersion != w.format.ServerVersion {
		w.dialect.mariaDB = mysqlsession.IsMariaDB(format.ServerVersion)
		w.dialect.mysql57 = mysqlsession.IsMySQL57(format.ServerVersion)
		for i := range w.tables {
			w.tables[i].body = nil
		}
		for _, t := range w.matched {
			t.body = nil
		}
	}
	w.format = format
}

// match returns the entry for a table that matches a pattern, creating it if needed.
func (w *watched) match(schema, table []byte) *watchedTable {
	w.key = append(append(append(w.key[:0], schema...), 0), table...)
	t := w.matched[string(w.key)]
	if t == nil {
		if w.matched == nil || len(w.matched) >= maxMatched {
			w.matched = map[string]*watchedTable{}
		}
		name := catalog.TableName{Schema: string(schema), Name: string(table)}
		t = &watchedTable{name: name, schema: []byte(name.Schema), table: []byte(name.Name)}
		w.matched[string(w.key)] = t
	}
	return t
}

// hasSchema reports whether a table of that database is watched.
func (w *watched) hasSchema(schema []byte) bool {
	for i := range w.tables {
		if bytes.EqualFold(w.tables[i].schema, schema) {
			return true
		}
	}
	return slices.ContainsFunc(w.patterns, func(p catalog.TableName) bool {
		return wildcard.Match(p.Schema, schema, ignoreCase)
	})
}

// columnsOf returns the columns that a TABLE_MAP body describes.
func (w *watched) columnsOf(t *watchedTable, body []byte) (*event.Table, error) {
	const idSize = 6
	if t.columns != nil && bytes.Equal(t.body, body[idSize:]) {
		return t.columns, nil
	}
	columns, err := w.format.ParseTableMap(body)
	if err != nil {
		return nil, err
	}
	columns.Schema, columns.Name = t.name.Schema, t.name.Name // the rule's spelling, unless it is a pattern
	columns.FoldCase = w.fold
	t.body = append(t.body[:0], body[idSize:]...)
	t.columns = columns
	return columns, nil
}

// unwatchedOutboxes returns o.OtherOutboxes without the watched tables. The result is usually empty, so that skipping
// the transactions of other tables costs no further comparison of names.
func unwatchedOutboxes(o *Options) []catalog.TableName {
	return slices.DeleteFunc(slices.Clone(o.OtherOutboxes), func(t catalog.TableName) bool {
		return slices.Contains(o.Tables, t)
	})
}

// isOtherOutbox reports whether an unwatched table is in Options.OtherOutboxes.
func (r *Reader) isOtherOutbox(schema, table []byte) bool {
	return slices.ContainsFunc(r.opts.OtherOutboxes, func(t catalog.TableName) bool {
		return t.Matches(schema, table, r.watched.fold)
	})
}

// RetiredTable is a table or pattern that is no longer watched, and should get no more rows.
type RetiredTable struct {
	Name catalog.TableName
	// Passed is called for an insert into the table, whose rows the Reader skips. The call precedes the return of that
	// transaction from Next, and must not block.
	Passed func()
	// Inserted, if set, is called instead of Passed, with the name of the table.
	Inserted func(catalog.TableName)
	// Except, if not nil, has the transactions whose inserts are not reported.
	Except *gtid.Set
}

// retire implements SchemaChange.Retire.
func (r *Reader) retire(table RetiredTable) {
	if !slices.ContainsFunc(r.opts.Retired, func(t RetiredTable) bool { return t.Name == table.Name }) {
		r.opts.Retired = append(slices.Clip(r.opts.Retired), table)
	}
}

// retired returns the entry of Options.Retired for an unwatched table, or nil. The caller calls its Passed for each
// insert.
func (r *Reader) retired(schema, table []byte) *RetiredTable {
	for i := range r.opts.Retired {
		if t := &r.opts.Retired[i]; t.Name.Matches(schema, table, r.watched.fold) {
			if r.catchUps != nil && r.readBefore(t.Name) { // its rule has published these rows
				return nil
			}
			if t.Except != nil && t.Except.Contains(r.current.gtid) {
				return nil
			}
			if t.Inserted == nil {
				return t
			}
			name := catalog.TableName{Schema: string(schema), Name: string(table)}
			return &RetiredTable{Name: name, Passed: func() { t.Inserted(name) }}
		}
	}
	return nil
}

// noteRetired reports an insert if the table with that id is retired.
func (r *Reader) noteRetired(id uint64) {
	if r.current.resent || r.isScanner {
		return
	}
	for _, m := range r.current.maps {
		if m.id == id && m.retired != nil {
			m.retired.Passed()
		}
	}
}
