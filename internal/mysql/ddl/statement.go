package ddl

import (
	"bytes"
	"unicode/utf8"

	"outbox-relay/internal/mysql/dml"
	"outbox-relay/internal/mysql/sqltoken"
)

// Table names a table as a statement spells it, in UTF-8.
type Table struct{ Schema, Name string }

// Statement is a logged statement and the session state that decides its meaning.
type Statement struct {
	Text      []byte
	Schema    string // the default database
	Mode      sqltoken.Mode
	Collation uint16 // of Text; 0 means UTF-8
	// Atomic means that the server logged a change to its dictionary. MySQL logs CREATE TABLE IF NOT EXISTS even if the
	// table exists, but then without this.
	Atomic bool
	// InTransaction means that it follows a BEGIN, as does the CREATE TABLE that the server writes in place of
	// CREATE TABLE ... SELECT.
	InTransaction bool
	// Unlogged means that table maps may lack character sets, so that they must be derived from the text.
	Unlogged  bool
	Truncated bool // the middle of Text is missing
	Doubtful  bool // it failed part way
	Temporary bool // a name in it may mean a temporary table
}

// Kind is the kind of an Effect.
type Kind uint8

const (
	Create     Kind = iota // Table is created with Layout
	Copy                   // Table is created like From
	Alter                  // Table gets Changes
	Rename                 // From is renamed to Table
	Drop                   // Table is dropped
	DropSchema             // all tables in Table.Schema are dropped
	Unknown                // Table may have changed in any way
	AllUnknown             // any table may have changed
	Truncate               // Table loses its rows; Effects leaves that out, because the columns stay
)

// Condition says when an Effect happened, where the binlog leaves that open.
type Condition uint8

const (
	Always       Condition = iota
	UnlessExists           // it happened, unless Table is known to have existed
	IfAbsent               // it happened only if Table did not exist
	Perhaps                // nothing shows whether it happened; only for Alter, Drop and DropSchema
)

// Effect is one step of a statement.
type Effect struct {
	Kind      Kind
	Condition Condition
	Table     Table
	From      Table
	Layout    Layout
	Changes   *Changes
}

// Effects returns, in order, what a statement does to the columns of tables. Most statements have none.
func Effects(s Statement) []Effect {
	s = s.Decoded()
	p := newParser(s)
	unknownQuoting := p.SkipSettings() && bytes.ContainsAny(s.Text, `"\[`)
	p.s.Doubtful = s.Doubtful || unknownQuoting || p.mentionsVersioning()
	effects := p.statement()
	if p.badTable {
		return []Effect{{Kind: AllUnknown}}
	}
	understood := !p.failed && !p.s.Doubtful && !s.Truncated
	var out []Effect
	for _, e := range effects {
		switch {
		case understood && (!s.Temporary || p.ignoresTemporaryTables(e)):
		case understood && e.Kind == Alter, e.Kind == Drop, e.Kind == DropSchema:
			e.Condition = Perhaps
		case e.Kind == Rename:
			out = append(out, Effect{Kind: Unknown, Table: e.From})
			e = Effect{Kind: Unknown, Table: e.Table}
		default:
			e = Effect{Kind: Unknown, Condition: e.Condition, Table: e.Table}
		}
		out = append(out, e)
	}
	return out
}

// ignoresTemporaryTables reports whether an effect holds although the statement is marked as Temporary. MariaDB marks
// every statement that replaces a table.
func (p *parser) ignoresTemporaryTables(e Effect) bool {
	return e.Kind == Create || e.Kind == Copy && p.replaces || e.Kind == Alter && !e.Changes.touchesColumns()
}

type parser struct {
	sqltoken.Scanner
	s        Statement
	changes  Changes
	optional bool // the current clause has IF EXISTS or IF NOT EXISTS
	replaces bool // the statement is CREATE OR REPLACE TABLE
	failed   bool // something about the columns was not understood
	badTable bool // not even the target is known
}

func newParser(s Statement) *parser {
	changes := Changes{derive: s.Unlogged, mariaDB: s.Mode&sqltoken.MariaDB != 0}
	return &parser{Scanner: sqltoken.New(s.Text, s.Mode), s: s, changes: changes}
}

func (p *parser) statement() []Effect {
	switch {
	case p.Accept("ALTER"):
		for p.Peek().Is("ONLINE", "IGNORE") {
			p.Next()
		}
		if p.Accept("TABLE") {
			return p.alterTable()
		}
	case p.Accept("CREATE", "TABLE"):
		return p.createTable()
	case p.Accept("CREATE", "OR", "REPLACE", "TABLE"):
		p.replaces = true
		return p.createTable()
	case p.mariaDB() && (p.Accept("CREATE", "UNIQUE") || p.Accept("CREATE", "OR", "REPLACE", "UNIQUE")):
		return p.createUniqueIndex()
	case p.Accept("RENAME", "TABLE"), p.Accept("RENAME", "TABLES"):
		return p.tableList(Rename, p.renameCondition())
	case p.Accept("DROP", "TABLE"), p.Accept("DROP", "TABLES"):
		p.Accept("IF", "EXISTS")
		return p.tableList(Drop, Always)
	case p.Accept("DROP", "DATABASE"), p.Accept("DROP", "SCHEMA"),
		p.Accept("CREATE", "OR", "REPLACE", "DATABASE"), p.Accept("CREATE", "OR", "REPLACE", "SCHEMA"):
		p.Accept("IF", "EXISTS")
		schema := p.name()
		p.badTable = p.failed
		return []Effect{{Kind: DropSchema, Table: Table{Schema: schema}}}
	case p.Accept("DROP", "INDEX"):
		p.dropIndex()
		if !p.changes.isEmpty() && p.Accept("ON") {
			return []Effect{{Kind: Alter, Table: p.table(), Changes: &p.changes}}
		}
	case p.s.Truncated:
		p.badTable = p.Peek().Kind != sqltoken.Word // a long comment hides the verb
	}
	return nil
}

// renameCondition reads the IF EXISTS of a statement that may rename a table. Had the source existed, the statement
// would have failed on a target that exists too.
func (p *parser) renameCondition() Condition {
	if p.Accept("IF", "EXISTS") {
		return UnlessExists
	}
	return Always
}

func (p *parser) tableList(kind Kind, condition Condition) []Effect {
	p.badTable = p.s.Truncated
	var effects []Effect
	for more := true; more; more = p.Accept(",") {
		e := Effect{Kind: kind, Condition: condition, Table: p.table()}
		if kind == Rename {
			p.skipWait()
			p.expect("TO")
			e.From, e.Table = e.Table, p.table()
		}
		effects = append(effects, e)
	}
	return effects
}

func (p *parser) createTable() []Effect {
	condition := Always
	switch {
	case !p.Accept("IF", "NOT", "EXISTS") || p.s.Atomic || p.s.InTransaction:
	case p.mariaDB(): // it does not log the statement if the table exists
		condition = UnlessExists
	default:
		condition = IfAbsent
	}
	table := p.table()
	if p.Accept("LIKE") || p.Accept("(", "LIKE") {
		return []Effect{{Kind: Copy, Condition: condition, Table: table, From: p.table()}}
	}
	p.elements()
	for more := true; more; more = p.Accept(",") {
		p.tableOptions()
	}
	layout := p.changes.addAndMove(nil)
	p.changes.deriveCharsets(layout, 0)
	p.require(layout != nil && !(dml.Statement{Text: p.s.Text, Mode: p.s.Mode}).CreatesWithRows())
	return []Effect{{Kind: Create, Condition: condition, Table: table, Layout: p.changes.countHashes(layout, 0)}}
}

func (p *parser) alterTable() []Effect {
	condition := p.renameCondition()
	table := p.table()
	p.skipWait()
	if p.Accept("CONVERT", "TABLE") { // into a partition
		return []Effect{{Kind: Drop, Condition: Perhaps, Table: p.table()}}
	}
	if p.Accept("CONVERT", "PARTITION") {
		p.name()
		p.require(p.Accept("TO", "TABLE"))
		return []Effect{{Kind: Copy, Condition: condition, Table: p.table(), From: table}}
	}
	target := table
	for more := true; more; more = p.Accept(",") {
		if p.atFinalClause() {
			p.skipRest()
			break
		}
		p.alterClause(&target)
		p.skipClause()
	}
	p.require(p.Peek().Kind == sqltoken.End || p.Peek().Is(";"))
	var effects []Effect
	if changes := p.changes; !changes.isEmpty() || p.failed || p.s.Truncated || p.s.Doubtful {
		effects = append(effects, Effect{Kind: Alter, Table: table, Changes: &changes})
	}
	if target != table {
		effects = append(effects, Effect{Kind: Rename, Condition: condition, Table: target, From: table})
	}
	return effects
}

func (p *parser) table() Table {
	schema, name := p.Table(p.s.Schema)
	if schema == "" || name == "" || !utf8.ValidString(schema) || !utf8.ValidString(name) {
		p.badTable = true
	}
	return Table{schema, name}
}

func (p *parser) name() string {
	name := p.Next().Name()
	p.require(name != "" && utf8.ValidString(name))
	return name
}

// columnName reads a name, which MySQL 5.7 and MariaDB allow to be qualified by its table.
func (p *parser) columnName() string {
	p.Accept(".")
	name := p.name()
	for p.Accept(".") {
		name = p.name()
	}
	return name
}

func (p *parser) require(ok bool) { p.failed = p.failed || !ok }

func (p *parser) expect(text string) { p.require(p.Accept(text)) }

func (p *parser) atClauseEnd() bool {
	t := p.Peek()
	return t.Kind == sqltoken.End || t.Is(",", ")", ";")
}

// skip consumes one token, or a whole group in parentheses.
func (p *parser) skip() {
	for depth := 0; ; {
		switch t := p.Next(); {
		case t.Kind == sqltoken.End, t.Kind == sqltoken.Unterminated, depth == 0 && t.Is("*"):
			p.failed = true // a stray * is left by a nested comment
			return
		case t.Is("("):
			depth++
		case t.Is(")"):
			depth--
		}
		if depth <= 0 {
			return
		}
	}
}

func (p *parser) skipClause() {
	for !p.atClauseEnd() {
		p.skip()
	}
}

// skipRest consumes a final clause, whose commas separate names.
func (p *parser) skipRest() {
	p.skipClause()
	for p.Accept(",") {
		p.require(!p.Peek().Is("ADD", "DROP", "CHANGE", "RENAME", "ALTER", "CONVERT"))
		p.skipClause()
	}
}
