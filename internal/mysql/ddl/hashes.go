package ddl

import (
	"math"
	"slices"
	"strconv"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/sqltoken"
)

// MariaDB enforces a long unique key through a hash, which it appends to each row as a BIGINT without listing it among
// the columns. A table map without names cannot tell a hash from a column that was added outside the binlog, so a
// layout says how many hashes its table can have.

const (
	hashPrefix = "DB_ROW_HASH_"
	// anyHashes stands for a number that is not known.
	anyHashes = math.MaxUint8
	// maxKeyBytes is the longest key that InnoDB indexes without a hash.
	maxKeyBytes = 3072
)

// Hashes returns how many hashes may follow the columns in a row.
func (l Layout) Hashes() int {
	if len(l) == 0 {
		return 0
	}
	return int(l[0].Hashes)
}

// WithHashes returns a copy of l with that number of hashes.
func (l Layout) WithHashes(n int) Layout {
	l = slices.Clone(l)
	for i := range l {
		l[i].Hashes = 0
	}
	if len(l) > 0 {
		l[0].Hashes = uint8(min(n, anyHashes))
	}
	return l
}

// withoutHashes cuts a table map to the length of l, if the remaining columns can be its hashes.
func (l Layout) withoutHashes(t *event.Table) *event.Table {
	other := func(c event.Column) bool {
		return c.Type != event.ColumnLongLong || t.HasNames && !strings.HasPrefix(c.Name, hashPrefix)
	}
	n := len(l)
	if !t.MariaDB || n == 0 || n >= len(t.Columns) || !t.HasNames && len(t.Columns)-n > l.Hashes() ||
		slices.ContainsFunc(t.Columns[n:], other) {
		return t
	}
	cut := *t
	cut.Columns = t.Columns[:n]
	return &cut
}

// uniqueKey is a new unique key of a MariaDB table.
type uniqueKey struct {
	columns  []string // those that it covers in full
	prefixes int      // the most bytes that it takes of the others
	hashed   bool     // USING HASH
}

// mayBeLong reports whether the key can need a hash in a table with this layout.
func (k uniqueKey) mayBeLong(l Layout) bool {
	size := k.prefixes
	for _, name := range k.columns {
		switch i := l.index(name); {
		case i < 0:
		case l[i].Type == event.ColumnBlob, l[i].Type == event.ColumnGeometry:
			return true
		case l[i].Type.IsCharacter():
			size += int(l[i].Meta)
		}
	}
	return k.hashed || size > maxKeyBytes
}

// countHashes returns l, the layout after the statement, with the hashes that it had before and those of its new keys.
func (a *Changes) countHashes(l Layout, before int) Layout {
	for _, k := range a.uniques {
		if k.mayBeLong(l) {
			before++
		}
	}
	return l.WithHashes(before)
}

// mayDropHashes reports whether the statement can remove or shorten a long unique key.
func (a *Changes) mayDropHashes() bool {
	shortens := func(c clause) bool { return c.action == dropColumn || c.action == redefineColumn }
	return a.dropsIndex || a.convert != "" || slices.ContainsFunc(a.clauses, shortens)
}

// uniqueKey reads what follows UNIQUE in a clause.
func (p *parser) uniqueKey() {
	var k uniqueKey
	for ahead := *p; !k.hashed && !ahead.atClauseEnd(); ahead.skip() {
		k.hashed = ahead.Accept("USING", "HASH") || ahead.Accept("TYPE", "HASH")
	}
	p.skipToList()
	p.list(func() {
		if name := p.name(); p.Peek().Is("(") {
			k.prefixes += p.peekLength()
		} else {
			k.columns = append(k.columns, name)
		}
	})
	p.changes.uniques = append(p.changes.uniques, k)
}

// createUniqueIndex reads what follows CREATE UNIQUE.
func (p *parser) createUniqueIndex() []Effect {
	ahead := *p
	for ahead.Peek().Kind != sqltoken.End && !ahead.Accept("ON") {
		ahead.Next()
	}
	table := ahead.table()
	p.badTable = ahead.badTable
	p.uniqueKey()
	return []Effect{{Kind: Alter, Table: table, Changes: &p.changes}}
}

// peekLength returns the most bytes that the length in parentheses at the parser's position can stand for.
func (p *parser) peekLength() int {
	const longestCharacter = 4
	ahead := p.Scanner
	if !ahead.Accept("(") {
		return 0
	}
	n, _ := strconv.ParseUint(ahead.Next().Name(), 10, 16) // the largest value if it is out of range
	return int(n) * longestCharacter
}
