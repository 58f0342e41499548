package ddl

import (
	"strings"

	"outbox-relay/internal/mysql/sqltoken"
)

// constraintWords start an index or a constraint. All are reserved, so none is an unquoted column name.
var constraintWords = strings.Fields("CONSTRAINT PRIMARY UNIQUE FOREIGN CHECK INDEX KEY FULLTEXT SPATIAL")

// optionWords start the clauses of ALTER TABLE that leave columns alone.
var optionWords = strings.Fields(`ALGORITHM AUTOEXTEND_SIZE AUTO_INCREMENT AVG_ROW_LENGTH CHAR CHARACTER CHARSET
	CHECKSUM COLLATE COMMENT COMPRESSION CONNECTION DATA DEFAULT DELAY_KEY_WRITE DISABLE DISCARD ENABLE ENCRYPTION ENGINE
	ENGINE_ATTRIBUTE FORCE IMPORT INDEX INSERT_METHOD KEY_BLOCK_SIZE LOCK MAX_ROWS MIN_ROWS PACK_KEYS PARTITION PASSWORD
	REMOVE ROW_FORMAT SECONDARY_ENGINE SECONDARY_ENGINE_ATTRIBUTE SECONDARY_LOAD SECONDARY_UNLOAD STATS_AUTO_RECALC
	STATS_PERSISTENT STATS_SAMPLE_PAGES STORAGE TABLESPACE TABLE_CHECKSUM UNION UPGRADE WITH WITHOUT
	PAGE_CHECKSUM TRANSACTIONAL`)

// atFinalClause reports whether ORDER BY or partition maintenance comes next. No column change can follow those.
func (p *parser) atFinalClause() bool {
	ahead := p.Scanner
	first := ahead.Next()
	return first.Is("ORDER") || first.Kind == sqltoken.Word && ahead.Next().Is("PARTITION")
}

// alterClause reads the relevant start of one clause of ALTER TABLE. RENAME TO sets target.
func (p *parser) alterClause(target *Table) {
	p.optional = false
	switch {
	case p.Accept("DROP", "PERIOD", "FOR"), p.Accept("DROP", "PERIOD", "IF"):
	case p.Accept("ADD"):
		p.columnPrefix()
		if p.Peek().Is("(") {
			p.elements()
		} else {
			p.element()
		}
	case p.Accept("DROP", "PRIMARY"):
		p.changes.dropKey = true
	case p.Accept("DROP", "INDEX"), p.Accept("DROP", "KEY"), p.Accept("DROP", "CONSTRAINT"):
		p.dropIndex()
	case p.Accept("DROP"):
		if !p.Peek().Is(constraintWords...) {
			p.columnPrefix()
			p.add(clause{action: dropColumn, old: p.columnName()})
		}
	case p.Accept("MODIFY"):
		p.columnPrefix()
		p.definition(redefineColumn, "")
	case p.Accept("CHANGE"):
		p.columnPrefix()
		p.definition(redefineColumn, p.columnName())
	case p.Accept("RENAME", "COLUMN"):
		p.columnPrefix()
		old := p.name()
		p.expect("TO")
		p.add(clause{action: renameColumn, old: old, column: Column{Name: p.name()}})
	case p.Accept("RENAME", "INDEX"), p.Accept("RENAME", "KEY"):
	case p.Accept("RENAME"):
		if p.Peek().Is("TO", "AS", "=") {
			p.Next()
		}
		*target = p.table()
	case p.Accept("ALTER"):
		p.alterColumn()
	case p.Accept("CONVERT", "TO"):
		p.require(p.acceptCharset())
		p.changes.convert = p.charsetName()
		if p.s.Unlogged {
			p.changes.charset.set(collationOf(p.changes.convert))
			p.tableOptions()
			p.changes.converted = p.changes.charset.collation
		}
	default:
		ahead := p.Scanner
		engineOption := ahead.Next().IsName() && ahead.Accept("=")
		p.require(p.atClauseEnd() || p.Peek().Is(optionWords...) || engineOption)
		p.tableOptions()
	}
}

// columnPrefix reads the words between a clause's verb and the column's name.
func (p *parser) columnPrefix() {
	p.Accept("COLUMN")
	p.optional = p.Accept("IF", "EXISTS") || p.Accept("IF", "NOT", "EXISTS")
}

func (p *parser) add(c clause) {
	c.optional = p.optional
	p.changes.clauses = append(p.changes.clauses, c)
}

func (p *parser) dropIndex() {
	p.Accept("IF", "EXISTS")
	if strings.EqualFold(p.Next().Name(), "PRIMARY") {
		p.changes.dropKey = true
	}
	p.changes.dropsIndex = p.mariaDB()
}

func (p *parser) alterColumn() {
	if p.Peek().Is(constraintWords...) {
		return
	}
	p.columnPrefix()
	name := p.columnName()
	if invisible := p.Accept("SET", "INVISIBLE"); invisible || p.Accept("SET", "VISIBLE") {
		p.add(clause{action: setVisibility, old: name, column: Column{Name: name, Invisible: invisible}})
	}
}

// list calls item at the start of each member of a list in parentheses, and skips what item leaves of it.
func (p *parser) list(item func()) {
	p.expect("(")
	for more := true; more; more = p.Accept(",") {
		item()
		p.skipClause()
	}
	p.expect(")")
}

func (p *parser) elements() { p.list(p.element) }

// element reads a new column, index or constraint.
func (p *parser) element() {
	if p.Accept("PERIOD", "FOR") || p.Accept("PERIOD", "IF") || p.atVectorIndex() {
		return
	}
	if !p.Peek().Is(constraintWords...) {
		p.definition(addColumn, "")
		return
	}
	for !p.atClauseEnd() && !p.Peek().Is("(") {
		switch {
		case p.Accept("PRIMARY", "KEY"):
			p.changes.optionalKey = p.Accept("IF", "NOT", "EXISTS")
			p.skipToList()
			p.list(func() { p.changes.key = append(p.changes.key, p.name()) })
			return
		case p.mariaDB() && p.Accept("UNIQUE"):
			p.uniqueKey()
			return
		}
		p.Next()
	}
}

func (p *parser) skipToList() {
	for !p.atClauseEnd() && !p.Peek().Is("(") {
		p.Next()
	}
}

// atVectorIndex reports whether a vector index comes next. Before MariaDB 11.7 a column may be called vector.
func (p *parser) atVectorIndex() bool {
	ahead := p.Scanner
	if !p.mariaDB() || !ahead.Accept("VECTOR") {
		return false
	}
	next := ahead.Next()
	_, _, isType := MariaDBTypeOf(strings.ToLower(next.Name()))
	return next.Is("INDEX", "KEY", "IF", "(") || !isType && ahead.Accept("(")
}
