package sqlname

// ForOperator returns a DELETE or an UPDATE, given without its semicolon, as it is printed for an operator to paste.
//
// Their session usually has REPEATABLE READ. The statement would then also lock the gaps that it scans, and the
// application's INSERTs would wait. The level is set for the session, so that the statement can be repeated alone.
// See https://dev.mysql.com/doc/refman/8.4/en/innodb-transaction-isolation-levels.html.
func ForOperator(statement string) string {
	return "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED; " + statement + ";"
}
