// Package dml works out from its text what a statement in the binlog can have written. It recognizes a few shapes and
// reports everything else as unknown. Triggers and views are not visible in the text.
package dml

import (
	"strings"

	"outbox-relay/internal/mysql/sqltoken"
)

// Statement is the text of a statement that the server has executed, with the session state needed to read it.
type Statement struct {
	Text   []byte
	Schema string // the session's default database
	Mode   sqltoken.Mode
}

// Write describes the target of a statement. It holds no literal, so it may be logged.
type Write struct {
	Schema, Table string // the first target; Table is empty if it is unknown
	Confined      bool   // there is no other target, and only built-in functions are called
	Checksum      bool   // the statement has one of pt-table-checksum's shapes
	DeletesAll    bool   // the statement is DELETE FROM table and nothing more
}

func (st Statement) scan() sqltoken.Scanner {
	s := sqltoken.New(st.Text, st.Mode)
	s.SkipSettings()
	return s
}

func acceptCreate(s *sqltoken.Scanner) bool {
	return s.Accept("CREATE", "OR", "REPLACE") || s.Accept("CREATE")
}

// Write finds the target of an INSERT, REPLACE, UPDATE, DELETE, LOAD DATA or CREATE TABLE.
func (st Statement) Write() Write {
	s := st.scan()
	verb := s.Next()
	if !skipToTarget(verb, &s) {
		return Write{}
	}
	var w Write
	w.Schema, w.Table = s.Table(st.Schema)
	if w.Table == "" {
		return Write{}
	}
	single := true
	switch {
	case verb.Is("UPDATE"):
		single = clauseFollows(s, "SET")
	case verb.Is("DELETE"):
		single = clauseFollows(s, "WHERE", "ORDER", "LIMIT")
		w.DeletesAll = s.Peek().Kind == sqltoken.End
	}
	w.Confined = single && callsOnlyBuiltins(s)
	w.Checksum = isChecksum(verb, s)
	return w
}

func skipToTarget(verb sqltoken.Token, s *sqltoken.Scanner) bool {
	for s.Peek().Is("LOW_PRIORITY", "HIGH_PRIORITY", "DELAYED", "IGNORE") || verb.Is("DELETE") && s.Peek().Is("QUICK") {
		s.Next()
	}
	switch {
	case verb.Is("INSERT", "REPLACE"):
		s.Accept("INTO")
		return true
	case verb.Is("DELETE"):
		return s.Accept("FROM")
	case verb.Is("CREATE"):
		s.Accept("OR", "REPLACE")
		return s.Accept("TABLE", "IF", "NOT", "EXISTS") || s.Accept("TABLE")
	case verb.Is("LOAD"):
		for s.Next().Kind != sqltoken.End {
			if s.Accept("INTO", "TABLE") {
				return true
			}
		}
	}
	return verb.Is("UPDATE")
}

// clauseFollows reports whether at most an alias comes before one of the clauses or the end, which rules out joins.
func clauseFollows(s sqltoken.Scanner, clauses ...string) bool {
	s.Accept("AS")
	t := s.Next()
	if t.IsName() && !t.Is(clauses...) {
		t = s.Next()
	}
	return t.Kind == sqltoken.End || t.Is(clauses...)
}

// isChecksum matches what follows the table name in the three statements with which pt-table-checksum writes its
// results. The table itself is whatever --replicate names.
func isChecksum(verb sqltoken.Token, s sqltoken.Scanner) bool {
	switch {
	case verb.Is("REPLACE"):
		return s.Accept("(", "db", ",", "tbl", ",", "chunk", ",", "chunk_index", ",", "lower_boundary", ",",
			"upper_boundary", ",", "this_cnt", ",", "this_crc", ")", "SELECT")
	case verb.Is("DELETE"):
		return s.Accept("WHERE", "db", "=") && s.Next().Kind == sqltoken.String &&
			s.Accept("AND", "tbl", "=") && s.Next().Kind == sqltoken.String && s.Next().Kind == sqltoken.End
	case verb.Is("UPDATE") && s.Accept("SET", "chunk_time", "="):
		for t := s.Next(); t.Kind != sqltoken.End; t = s.Next() {
			if t.Is(",") {
				return s.Next().Is("master_crc", "source_crc")
			}
		}
	}
	return false
}

// Reads reports whether the text may refer to a table of that database other than an unqualified target.
func (st Statement) Reads(schema string) bool {
	s := st.scan()
	for t := s.Next(); t.Kind != sqltoken.End; t = s.Next() {
		if t.Is("SELECT", "TABLE") && strings.EqualFold(st.Schema, schema) ||
			t.IsName() && s.Peek().Is(".") && strings.EqualFold(t.Name(), schema) {
			return true
		}
	}
	return false
}

// Truncated returns the target of a TRUNCATE. For other statements table is empty.
func (st Statement) Truncated() (schema, table string) {
	s := st.scan()
	if !s.Accept("TRUNCATE") {
		return "", ""
	}
	s.Accept("TABLE")
	return s.Table(st.Schema)
}

// IsInsert reports whether the statement is an INSERT, a REPLACE or a LOAD DATA.
func (st Statement) IsInsert() bool {
	s := st.scan()
	return s.Next().Is("INSERT", "REPLACE", "LOAD")
}

// InsertsNothing reports whether the statement is DDL that may be logged inside a transaction and that can neither
// insert rows nor fire a trigger.
func (st Statement) InsertsNothing() bool {
	s := st.scan()
	return s.Accept("TRUNCATE") || s.Accept("DROP", "TEMPORARY") ||
		acceptCreate(&s) && s.Accept("TEMPORARY", "TABLE") && !hasQuery(s)
}

// CreatesWithRows reports whether the statement creates a permanent table and fills it from a query.
func (st Statement) CreatesWithRows() bool {
	s := st.scan()
	return acceptCreate(&s) && s.Accept("TABLE") && hasQuery(s)
}

// DefinesTable reports whether the statement drops a table or creates an empty one.
func (st Statement) DefinesTable() bool {
	s := st.scan()
	return s.Accept("DROP", "TABLE") || acceptCreate(&s) && s.Accept("TABLE") && !hasQuery(s)
}

func hasQuery(s sqltoken.Scanner) bool {
	for t := s.Next(); t.Kind != sqltoken.End; t = s.Next() {
		if t.IsName() && (t.Text[0] < '0' || t.Text[0] > '9') && s.Accept(".") {
			s.Next() // a qualified name may be a reserved word
			continue
		}
		// Partition definitions have VALUES too, but neither ROW nor a list follows.
		if t.Is("SELECT", "TABLE") || t.Is("VALUES") && s.Peek().Is("ROW", "(") {
			return true
		}
	}
	return false
}
