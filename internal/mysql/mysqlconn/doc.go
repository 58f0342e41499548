// Package mysqlconn is the relay's MySQL client: the login, queries, address rotation and error codes. It knows nothing
// of binlogs or outbox tables.
package mysqlconn
