package ddl

import (
	"slices"
	"strings"

	"outbox-relay/binlog/event"
)

// generatedKey is the column that sql_generate_invisible_primary_key adds.
const generatedKey = "my_row_id"

// Changes is what one ALTER TABLE does to columns.
type Changes struct {
	clauses []clause
	dropKey bool     // DROP PRIMARY KEY
	key     []string // the columns of a new primary key
	convert string   // the charset of CONVERT TO, in lower case

	// These are set only on MariaDB.
	mariaDB     bool
	optionalKey bool // key has IF NOT EXISTS
	keepKey     bool // so the table's primary key stays
	dropsIndex  bool
	uniques     []uniqueKey

	derive    bool        // Statement.Unlogged, without which the rest is zero
	charset   charsetSpec // the table's new default
	converted uint16      // the collation of CONVERT TO
}

type action uint8

const (
	addColumn action = iota
	dropColumn
	redefineColumn // MODIFY or CHANGE
	renameColumn
	setVisibility
)

type clause struct {
	action   action
	old      string // the column's name before the statement; empty for addColumn
	column   Column
	first    bool
	after    string
	charset  charsetSpec
	optional bool // IF EXISTS or IF NOT EXISTS
}

func (c *clause) defines() bool { return c.action == addColumn || c.action == redefineColumn }

func (c *clause) moves() bool { return c.first || c.after != "" }

func (a *Changes) touchesColumns() bool {
	return len(a.clauses) > 0 || a.dropKey || len(a.key) > 0 || a.convert != "" || a.charset != charsetSpec{}
}

func (a *Changes) isEmpty() bool { return !a.touchesColumns() && !a.dropsIndex && len(a.uniques) == 0 }

// Apply returns the layout after the statement, or nil if it cannot be derived.
//
// MySQL does not run the clauses one by one. It first drops, renames and redefines columns by their old names, all at
// once. Then it adds and moves columns in clause order, and AFTER refers to the new names.
func (a *Changes) Apply(before Layout) Layout {
	a = a.effective(before)
	l := a.changeInPlace(before)
	if l == nil {
		return nil
	}
	l = a.addAndMove(l)
	if l == nil {
		return nil
	}
	a.deriveCharsets(l, before[0].TableCollation)
	// A session with sql_generate_invisible_primary_key keeps that key first. The binlog does not record the setting.
	if i := l.index(generatedKey); i > 0 && before.index(generatedKey) == 0 && l[i].PrimaryKey {
		l[i].Unplaced = true
	}
	return a.countHashes(l, before.Hashes())
}

// ApplyPerhaps is Apply for a statement that may have changed a temporary table instead. It returns nil unless the
// result either names a row correctly in both cases, or fails Verify in the wrong one.
func (a *Changes) ApplyPerhaps(before Layout) Layout {
	after := a.Apply(before)
	if len(after) > len(before) && !slices.ContainsFunc(a.clauses, func(c clause) bool { return c.action != addColumn }) {
		return after
	}
	same := func(b, c Column) bool {
		return b.Name == c.Name && b.Known != NameOnly && b.Unsigned == c.Unsigned && b.Role == c.Role &&
			b.PrimaryKey == c.PrimaryKey && slices.Equal(b.Members, c.Members) &&
			(!a.derive || sameCharset(b.TableCollation, c.TableCollation) &&
				(!c.Type.IsCharacter() || sameCharset(b.Collation, c.Collation)))
	}
	if !slices.EqualFunc(before, after, same) {
		return nil
	}
	return after
}

func (a *Changes) changeInPlace(before Layout) Layout {
	l := slices.Clone(before)
	a.convertCharset(l, a.converted)
	for _, c := range a.clauses {
		if c.action == addColumn {
			continue
		}
		i := before.index(c.old)
		if i < 0 || l[i].Name == "" {
			return nil
		}
		switch c.action {
		case dropColumn:
			l[i].Name = ""
		case redefineColumn:
			l[i] = c.column
			l[i].PrimaryKey = before[i].PrimaryKey
			l[i].Unplaced = before[i].Unplaced
		case renameColumn:
			l[i].Name = c.column.Name
		case setVisibility:
			l[i].Invisible = c.column.Invisible
		}
	}
	return slices.DeleteFunc(l, unnamed)
}

func unnamed(c Column) bool { return c.Name == "" }

func (a *Changes) addAndMove(l Layout) Layout {
	for _, c := range a.clauses {
		if c.action != addColumn && !c.moves() {
			continue
		}
		column, at := c.column, l.index(c.column.Name)
		if exists := at >= 0; exists == (c.action == addColumn) {
			return nil
		} else if exists {
			column.PrimaryKey = l[at].PrimaryKey
			l = slices.Delete(l, at, at+1)
		}
		switch {
		case c.first:
			at = 0
		case c.after == "":
			at = slices.IndexFunc(l, func(c Column) bool { return c.Hidden })
			if at < 0 {
				at = len(l)
			}
		default:
			at = l.index(c.after) + 1
			if at == 0 {
				return nil
			}
			column.Unplaced = l[at-1].Unplaced
		}
		l = slices.Insert(l, at, column)
	}
	a.markKey(l, true)
	return l
}

// markKey clears a replaced primary key, and sets the flag of the new key's columns to isKey.
func (a *Changes) markKey(l Layout, isKey bool) {
	if a.dropKey || len(a.key) > 0 && !a.keepKey {
		for i := range l {
			l[i].PrimaryKey = false
		}
	}
	for _, name := range a.key {
		if i := l.index(name); i >= 0 {
			l[i].PrimaryKey = isKey && !a.keepKey || l[i].PrimaryKey
			l[i].loosen() // a primary key implies NOT NULL
		}
	}
}

// convertCharset forgets the lengths and collations that CONVERT TO changes, and the ENUM and SET members that it may
// change: the server can reinterpret their bytes in the new charset.
func (a *Changes) convertCharset(l Layout, to uint16) {
	if a.convert == "" {
		return
	}
	wide := slices.Contains([]string{"ucs2", "utf16", "utf16le", "utf32"}, a.convert)
	for i := range l {
		c := &l[i]
		if c.Type.IsCharacter() {
			c.loosen()
			// Bytes stay bytes. A column of unknown character set may be either.
			if a.derive && c.Collation != 0 && (c.Collation != event.CollationBinary || a.convert == "binary") {
				c.Collation, c.CharsetOnly = to, true
			}
		}
		if len(c.Members) > 0 && (wide || !isASCII(strings.Join(c.Members, ""))) {
			c.Known = NameOnly
		}
	}
}

func (c *Column) loosen() {
	if c.Known == Exact {
		c.Known = TypeOnly
	}
}

// Undo returns what can be proved about the layout before the statement, or nil. A statement does not say which type
// a redefined column had, nor where a dropped or moved one was; Verify settles that if the table map allows.
func (a *Changes) Undo(after Layout) Layout {
	if after == nil || slices.ContainsFunc(a.clauses, func(c clause) bool { return c.optional }) {
		return nil
	}
	l := slices.Clone(after)
	a.convertCharset(l, 0)
	for i := 0; i < len(l) && a.charset.given; i++ {
		l[i].TableCollation = 0
	}
	a.effective(after).markKey(l, false)
	for _, c := range a.clauses {
		if c.action == dropColumn {
			l = append(l, Column{Name: c.old, Known: NameOnly, Unplaced: true})
			continue
		}
		i := after.index(c.column.Name)
		if i < 0 {
			return nil
		}
		switch c.action {
		case addColumn, renameColumn:
			l[i].Name = c.old
		case redefineColumn:
			l[i].Name, l[i].Known, l[i].Unplaced = c.old, NameOnly, l[i].Unplaced || c.moves()
			if c.charset.given {
				l[i].Collation = 0
			}
		case setVisibility:
			l[i].Invisible = !c.column.Invisible
		}
	}
	l = slices.DeleteFunc(l, unnamed)
	if a.mariaDB && a.mayDropHashes() {
		return l.WithHashes(anyHashes)
	}
	return l.WithHashes(after.Hashes())
}

func isASCII[T string | []byte](s T) bool {
	for i := range len(s) {
		if s[i] >= 0x80 {
			return false
		}
	}
	return true
}
