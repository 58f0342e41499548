package binlog

import (
	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/mysql/sqltoken"
)

func (c *Conn) mariaDB() bool { return mysqlsession.IsMariaDB(c.GetServerVersion()) }
func (c *Conn) mysql57() bool { return mysqlsession.IsMySQL57(c.GetServerVersion()) }

// dialect holds the state for reading the rows and statements of MySQL 5.7 and MariaDB.
type dialect struct {
	mariaDB, mysql57 bool // which server wrote the current binlog file
	conversions      map[*event.Table]*conversion
	converter        converter
	inflated         inflatedEvent
}

// modeOf returns how to tokenize a statement.
func (d *dialect) modeOf(q event.Query) sqltoken.Mode {
	if d.mariaDB {
		return sqltoken.Mode(q.SQLMode()) | sqltoken.MariaDB
	}
	return sqltoken.Mode(q.SQLMode())
}

// mariaDBColumns returns the columns that SELECT shows on MariaDB. Its latin2_czech_cs prints differently from MySQL's,
// so it gets the id that package value keeps for it.
func mariaDBColumns(l ddl.Layout) []event.Column {
	const czech, mariaDBCzech = 2, 1026
	columns := l.Selected()
	for i := range columns {
		if columns[i].Collation == czech {
			columns[i].Collation = mariaDBCzech
		}
	}
	return columns
}
