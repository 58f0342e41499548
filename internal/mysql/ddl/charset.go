package ddl

import (
	"cmp"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
)

// Table maps of MySQL 5.7, and by default those of MariaDB, have no character sets. This file derives them from DDL.

const (
	collationLatin2Czech = 2
	collationLatin1      = 8
	collationASCII       = 11
	collationUTF8MB3     = 33
	collationUCS2        = 35
	collationUTF8MB4     = 45
	collationUTF8MB4Bin  = 46
)

// collationOf returns a collation whose values decode like those of the named character set or collation, or 0.
func collationOf(name string) uint16 {
	charset, _, _ := strings.Cut(name, "_")
	switch {
	case name == "utf8mb4_bin": // marks MariaDB's JSON
		return collationUTF8MB4Bin
	case name == "latin2_czech_cs": // has its own mapping to Unicode
		return collationLatin2Czech
	case charset == "utf8":
		return collationUTF8MB3
	}
	for id := uint16(1); id < 256 && charset != ""; id++ {
		if id != collationLatin2Czech && value.Charset(id) == charset {
			return id
		}
	}
	return 0
}

func sameCharset(a, b uint16) bool { return value.Charset(a) == value.Charset(b) }

// charsetSpec is what a statement says about the character set of a column or table.
type charsetSpec struct {
	given     bool
	collation uint16 // 0 if it is given but unknown, such as DEFAULT
	binary    bool   // the attribute BINARY, which selects the _bin collation
	relative  bool   // a collation that names no character set, such as MariaDB's uca1400_ai_ci
}

func (s *charsetSpec) set(collation uint16) {
	s.given, s.collation = true, cmp.Or(collation, s.collation)
}

// or returns the collation, which is inherited unless one is given.
func (s charsetSpec) or(inherited uint16) uint16 {
	if s.given {
		inherited = s.collation
	}
	if s.relative {
		return collationOf(value.Charset(inherited))
	}
	if s.binary && value.Charset(inherited) == "utf8mb4" {
		return collationUTF8MB4Bin
	}
	return inherited
}

// impliedCharset returns the character set that the type name at the parser's position implies.
func (p *parser) impliedCharset() (s charsetSpec) {
	ahead := p.Scanner
	ahead.Accept("LONG")
	switch t := ahead.Next(); {
	case t.Is("VARBINARY"), p.Peek().Is("BINARY", "TINYBLOB", "BLOB", "MEDIUMBLOB", "LONGBLOB", "VECTOR", "UUID",
		"INET4", "INET6", "RAW"):
		s.set(event.CollationBinary)
	case t.Is("NATIONAL", "NCHAR", "NVARCHAR"):
		s.set(collationUTF8MB3)
	case t.Is("JSON"):
		s.set(collationUTF8MB4Bin)
	}
	return s
}

// charsetAttribute reads a column attribute that concerns the character set, if one comes next.
func (p *parser) charsetAttribute(s *charsetSpec) bool {
	if ahead := p.Scanner; ahead.Next().IsName() && ahead.Accept("(") { // a function in a default
		return false
	}
	switch {
	case p.charsetClause(s):
	case p.Accept("BYTE"):
		s.set(event.CollationBinary)
	case p.Accept("ASCII"):
		s.set(collationLatin1)
	case p.Accept("UNICODE"):
		s.set(collationUCS2)
	case p.Accept("BINARY"):
		s.binary = true
	default:
		return false
	}
	return true
}

// tableOptions reads to the end of a clause and notes a default character set.
func (p *parser) tableOptions() {
	for p.s.Unlogged && !p.atClauseEnd() && !p.Peek().Is("PARTITION") {
		if !p.charsetClause(&p.changes.charset) {
			p.skip()
		}
	}
}

// charsetClause reads a CHARACTER SET or COLLATE clause, if one comes next.
func (p *parser) charsetClause(s *charsetSpec) bool {
	collate := p.Accept("COLLATE")
	if !collate && !p.acceptCharset() {
		return false
	}
	p.Accept("=")
	if name := p.charsetName(); collate && p.mariaDB() && (name == "default" || strings.HasPrefix(name, "uca")) {
		s.relative = true
	} else {
		s.set(collationOf(name))
	}
	return true
}

// deriveCharsets completes l, the layout after the statement. inherited is the table's default before it.
func (a *Changes) deriveCharsets(l Layout, inherited uint16) {
	if !a.derive {
		return
	}
	inherited = a.charset.or(inherited)
	for i := range l {
		c := &l[i]
		c.TableCollation = inherited
		k := slices.IndexFunc(a.clauses, func(k clause) bool { return k.defines() && k.column.Name == c.Name })
		switch {
		case !c.Type.IsCharacter():
		case k >= 0 && a.convert != "": // servers differ in which of the two wins
			c.Collation = 0
		case k >= 0:
			c.Collation = a.clauses[k].charset.or(inherited)
			c.CharsetOnly = true
		}
	}
}

// LacksCharsets reports whether the layout is unknown, or has a text column whose character set is.
func (l Layout) LacksCharsets() bool {
	return l == nil || slices.ContainsFunc(l, func(c Column) bool { return c.Type.IsCharacter() && c.Collation == 0 })
}
