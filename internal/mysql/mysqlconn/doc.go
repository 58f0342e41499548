// Package mysqlconn is the relay's MySQL client: the login, queries, address rotation and error codes. It knows nothing
// of binlogs or outbox tables. No other production package imports go-mysql.
//
// A connection logs out when it is closed, or its context ends, between commands. To keep track of that, send commands
// only through the methods of Conn itself, and not through those of the embedded client.
package mysqlconn
