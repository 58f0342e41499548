package binlog

import (
	"fmt"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/mysqlconn"
)

// guardState belongs to the checks for outbox rows that the Reader would otherwise miss silently. The zero value is
// ready to use.
type guardState struct {
	distinct    tableSet // case variants of a watched name that are known to be other tables
	plain       tableSet // allowed targets of statements that showed no trigger and are not views
	lastIgnored ignoredWrite
}

// ignoredWrite identifies a warning about an ignored statement.
type ignoredWrite struct {
	gtid   gtid.GTID
	target TableName
}

// schemaChanged clears the cached facts about tables.
func (g *guardState) schemaChanged() { g.distinct, g.plain = nil, nil }

// tableSet caches a fact about at most maxMatched tables.
type tableSet map[TableName]bool

func (s *tableSet) add(t TableName) {
	if *s == nil || len(*s) >= maxMatched {
		*s = tableSet{}
	}
	(*s)[t] = true
}

// lookUpTable runs query on a new connection to the server being read.
func (r *Reader) lookUpTable(table TableName, query func(*Conn) (bool, error)) (yes bool, err error) {
	r.o.BeforeWait()
	err = mysqlconn.With(r.ctx, r.dump.conn.login(), func(c *mysqlconn.Conn) (err error) {
		yes, err = query((*Conn)(c))
		return err
	})
	if err != nil {
		return false, fmt.Errorf("looking up table %q: %w", table, err)
	}
	return yes, nil
}
