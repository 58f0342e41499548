package binlog

import (
	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/sqltoken"
)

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
