package binlog

import (
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/mysqlconn"
)

// guardState belongs to the checks for outbox rows that the Reader would otherwise miss silently. The zero value is
// ready to use.
type guardState struct {
	distinct    tableSet // case variants of a watched name that are known to be other tables
	plain       tableSet // allowed targets of statements that showed no trigger and are not views
	updates     throttle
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

// throttle limits a warning to once a minute per table, for up to ten tables a minute.
type throttle struct {
	since  time.Time
	tables []TableName
}

func (t *throttle) allows(table TableName, now time.Time) bool {
	if now.Sub(t.since) >= time.Minute {
		t.since, t.tables = now, t.tables[:0]
	}
	if len(t.tables) >= 10 || slices.Contains(t.tables, table) {
		return false
	}
	t.tables = append(t.tables, table)
	return true
}

// warnOfUpdate warns when a transaction updates a table after inserting into it, as an ORM does to fill in a
// placeholder. Updates are not decoded, so this one may concern other rows.
func (r *Reader) warnOfUpdate(t *event.Table) {
	name := TableName{Schema: t.Schema, Name: t.Name}
	if slices.Contains(r.group.rows.tables, t) && r.guard.updates.allows(name, time.Now()) {
		r.log.Warn("UPDATE after INSERT in one transaction is not published; write the final values in the INSERT",
			"table", name.String(), "gtid", r.openGTID())
	}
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
