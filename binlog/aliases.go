package binlog

import (
	"context"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
)

// The public names of what internal/mysql implements.
type (
	// Login describes how to reach a MySQL server.
	Login = mysqlconn.Login
	// Result is a result set that is read row by row.
	Result = mysqlconn.Result
	// ConnectError is a failed connection or login.
	ConnectError = mysqlconn.ConnectError
	// AddressWatch notices that an address no longer leads to the server of a long-lived connection.
	AddressWatch = mysqlconn.AddressWatch
	// TableName names a table as MySQL does, without quotes.
	TableName = catalog.TableName
)

// MoveInterval is how often an AddressWatch usually logs in.
const MoveInterval = mysqlconn.MoveInterval

// WatchAddress logs in at each interval until ctx ends or Stop is called. instance is the long-lived connection's.
func WatchAddress(ctx context.Context, l Login, instance string, interval time.Duration) *AddressWatch {
	return mysqlconn.WatchAddress(ctx, l, instance, interval)
}

// SilentFor reports whether err means that the server did not respond in time.
func SilentFor(err error) bool { return mysqlconn.SilentFor(err) }

// TableDenied reports whether the server refused a statement because the user lacks a privilege on its table.
func TableDenied(err error) bool { return mysqlconn.TableDenied(err) }

// TableMissing reports whether the server refused a statement because its table or database does not exist.
func TableMissing(err error) bool { return mysqlconn.TableMissing(err) }

// StatementWrong reports whether the server refused a statement as invalid, so that retrying it cannot succeed.
func StatementWrong(err error) bool { return mysqlconn.StatementWrong(err) }

// QuoteName quotes an SQL identifier.
func QuoteName(name string) string { return sqlname.Quote(name) }

// Literal returns an SQL expression for s that means the same in every sql_mode.
func Literal(s string) string { return sqlname.Literal(s) }
