// Package ddl works out what MySQL statements do to the columns of tables.
//
// It reads statements that a server has executed, so it validates nothing and skips whatever cannot affect the names
// and order of columns. What it does not understand makes a table's layout unknown, never wrong.
package ddl

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
)

// MembersCollation is the collation of Column.Members, which are always UTF-8: utf8mb4_0900_ai_ci.
const MembersCollation = 255

// Certainty says how much of a column's type is known.
type Certainty string

const (
	Exact    Certainty = ""     // from the server or a table map
	TypeOnly Certainty = "type" // from a statement: length, collation and nullability depend on server defaults
	NameOnly Certainty = "name" // the type is only a hint for Suggest
)

// Column is one column of a Layout. Checkpoints store its JSON form.
type Column struct {
	Name       string           `json:"name"`
	Type       event.ColumnType `json:"type"`
	Meta       uint16           `json:"meta,omitempty"`
	Nullable   bool             `json:"nullable,omitempty"`
	Unsigned   bool             `json:"unsigned,omitempty"`
	Collation  uint16           `json:"collation,omitempty"`
	Members    []string         `json:"members,omitempty"`
	PrimaryKey bool             `json:"primary_key,omitempty"`
	Invisible  bool             `json:"invisible,omitempty"`
	Known      Certainty        `json:"known,omitempty"`
	// Unplaced means that the column exists, but may be at any position.
	Unplaced bool `json:"unplaced,omitempty"`
	// Display is nil if it is unknown, or if the type cannot have one.
	Display *event.Display `json:"display,omitempty"`

	// The rest is set only on MySQL 5.7 and MariaDB.
	Role           Role   `json:"role,omitempty"`
	Hidden         bool   `json:"hidden,omitempty"`          // in rows, but not in information_schema
	CharsetOnly    bool   `json:"charset_only,omitempty"`    // Collation stands for any of its character set
	TableCollation uint16 `json:"table_collation,omitempty"` // the default for new columns; 0 if unknown
	Hashes         uint8  `json:"hashes,omitempty"`          // of the table, in its first column; see Layout.Hashes
}

// Layout is the columns of a table in row order; nil means unknown. Layouts are shared and never modified.
type Layout []Column

// LayoutOf converts columns that the server described.
func LayoutOf(columns []event.Column) Layout {
	var l Layout
	for _, c := range columns {
		l = append(l, Column{
			Name: c.Name, Type: c.Type, Meta: c.Meta, Nullable: c.Nullable, Unsigned: c.Unsigned,
			Collation: c.Collation, Members: c.Members, PrimaryKey: c.PrimaryKey, Invisible: !c.Visible,
		})
	}
	return l
}

// IsExact reports whether the position and full type of every column are known.
func (l Layout) IsExact() bool {
	return l != nil && !slices.ContainsFunc(l, func(c Column) bool { return c.Known != Exact || c.Unplaced })
}

// Resembles reports whether l has more than half of the column names of other.
func (l Layout) Resembles(other Layout) bool {
	shared := 0
	for _, c := range other {
		if l.index(c.Name) >= 0 {
			shared++
		}
	}
	return 2*shared > len(other)
}

func (l Layout) index(name string) int {
	if i := slices.IndexFunc(l, func(c Column) bool { return c.Name == name }); i >= 0 {
		return i
	}
	return slices.IndexFunc(l, func(c Column) bool { return strings.EqualFold(c.Name, name) })
}

// Verify checks l against a table map without names, and returns it with the exact types of that map.
func (l Layout) Verify(t *event.Table) (Layout, error) {
	logged := len(t.Columns)
	t = l.withoutHashes(t)
	if len(l) != len(t.Columns) {
		return nil, fmt.Errorf("the binlog has %d columns where %d are known", len(t.Columns), len(l))
	}
	l, err := l.place(t)
	if err != nil {
		return nil, err
	}
	if i := l.mismatch(t); i >= 0 {
		return nil, fmt.Errorf("column %d (%s) in the binlog does not match the known definition of %q (%s)",
			i+1, t.Columns[i].Type, l[i].Name, l[i].Type)
	}
	for i, c := range l {
		m := &t.Columns[i]
		if c.Known == NameOnly && (hasMembers(m.Type) && !t.HasNames ||
			m.Type.IsNumeric() && !t.HasSigns || t.MariaDB && mayBeAddress(m)) ||
			m.Type.IsCharacter() && m.Collation == 0 && (c.Known == NameOnly || c.Collation == 0) {
			return nil, fmt.Errorf("the definition that %s column %q had is unknown", m.Type, c.Name)
		}
	}
	return l.withTypes(t).WithHashes(logged - len(l)), nil
}

// place moves an unplaced column to the only position that the table map allows.
func (l Layout) place(t *event.Table) (Layout, error) {
	placed, unplaced := l.split()
	if len(unplaced) == 0 {
		return l, nil
	}
	ambiguous := fmt.Errorf("the position that column %q had is unknown", unplaced[0].Name)
	if len(unplaced) > 1 {
		return nil, ambiguous
	}
	var found Layout
	for i := range l {
		if candidate := slices.Concat(placed[:i], unplaced, placed[i:]); candidate.mismatch(t) < 0 {
			if found != nil {
				return nil, ambiguous
			}
			found = candidate
		}
	}
	if found == nil {
		return nil, errors.New("the column types in the binlog do not match the known ones")
	}
	return found, nil
}

func (l Layout) split() (placed, unplaced Layout) {
	for _, c := range l {
		if c.Unplaced {
			unplaced = append(unplaced, c)
		} else {
			placed = append(placed, c)
		}
	}
	return placed, unplaced
}

// mismatch returns the first column that contradicts the table map, or -1.
func (l Layout) mismatch(t *event.Table) int {
	for i := range l {
		if !l[i].matches(&t.Columns[i], t.HasSigns) {
			return i
		}
	}
	return -1
}

func (c *Column) matches(m *event.Column, hasSigns bool) bool {
	switch {
	case m.Name != "" && !strings.EqualFold(m.Name, c.Name):
		return false
	case c.Known == NameOnly:
		return true
	case hasSigns && c.Unsigned != m.Unsigned:
		return false
	case c.Known == TypeOnly:
		// The server turns a VARCHAR that is too long for its charset into TEXT.
		varying := func(t event.ColumnType) bool { return t == event.ColumnVarchar || t == event.ColumnBlob }
		return current(c.Type) == current(m.Type) || varying(c.Type) && varying(m.Type)
	}
	return current(c.Type) == current(m.Type) && c.Meta == m.Meta && c.Nullable == m.Nullable &&
		(c.Collation == m.Collation || m.Collation == 0 || c.CharsetOnly || hasMembers(m.Type))
}

// current maps the time formats from before MySQL 5.6.4 to today's. DDL and information_schema show no difference.
func current(t event.ColumnType) event.ColumnType {
	switch t {
	case event.ColumnOldTime:
		return event.ColumnTime
	case event.ColumnOldDatetime:
		return event.ColumnDatetime
	case event.ColumnOldTimestamp:
		return event.ColumnTimestamp
	}
	return t
}

// withTypes completes l from a table map with as many columns.
func (l Layout) withTypes(t *event.Table) Layout {
	out := slices.Clone(l)
	for i := range out {
		c, m := &out[i], &t.Columns[i]
		if m.Collation != 0 || !m.Type.IsCharacter() {
			c.Collation, c.CharsetOnly = m.Collation, false
		}
		if c.fitsRole(m) != nil { // left from a later definition
			c.Role = ""
		}
		if hasMembers(m.Type) {
			c.Collation = MembersCollation
		} else {
			c.Members = nil
		}
		if c.Type != m.Type || t.HasSigns && c.Unsigned != m.Unsigned { // left from a later definition
			c.Display = nil
		}
		if t.HasSigns {
			c.Unsigned = m.Unsigned
		}
		c.Type = m.Type
		c.Meta = m.Meta
		c.Nullable = m.Nullable
		c.Known = Exact
		c.Unplaced = false
	}
	return out
}

// Fill adds what binlog_row_metadata=FULL would have logged to the table map that l was verified against.
func (l Layout) Fill(t *event.Table) {
	for i, c := range l {
		m := &t.Columns[i]
		m.Name = c.Name
		m.Members = c.Members
		m.PrimaryKey = c.PrimaryKey
		m.Visible = !c.Invisible
		m.Collation, m.Unsigned = c.Collation, c.Unsigned
	}
	t.HasNames, t.HasSigns = true, true
}

func hasMembers(t event.ColumnType) bool { return t == event.ColumnEnum || t == event.ColumnSet }
