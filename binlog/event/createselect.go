package event

import "outbox-relay/internal/mysql/dml"

// CreatesWithRows reports whether text is a CREATE TABLE that takes rows from a query: CREATE TABLE … SELECT,
// … TABLE t or … VALUES ROW(…). In row format the server logs the rows as row events instead. In statement format it
// logs a single QUERY outside BEGIN, like any other DDL. The text is read under the default sql_mode.
func CreatesWithRows(text []byte) bool { return dml.Statement{Text: text}.CreatesWithRows() }
