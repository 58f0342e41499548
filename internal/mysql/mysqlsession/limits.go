package mysqlsession

import (
	"fmt"
	"time"
)

// The limits of every session. The server enforces them, because it keeps working on a statement whose client has gone.
const (
	// QueryLimit is how long a SELECT may take. MariaDB applies it to all statements; see Unlimited.
	QueryLimit = 5 * time.Second
	// LockWait is how long a statement waits for a lock. It is shorter than QueryLimit, so that a lock has its own error.
	LockWait = 3 * time.Second
)

// LimitQueries returns the statement that replaces QueryLimit. Zero means no limit.
func LimitQueries(d time.Duration) string { return "SET " + queryLimit(d) }

// LimitLockWaits returns the statement that replaces LockWait. d is in whole seconds.
func LimitLockWaits(d time.Duration) string { return "SET " + lockWait(d) }

func queryLimit(d time.Duration) string {
	return fmt.Sprintf("/*!50708 max_execution_time = %d */ /*M! max_statement_time = %g */",
		d.Milliseconds(), d.Seconds())
}

func lockWait(d time.Duration) string {
	return fmt.Sprintf("lock_wait_timeout = %d, innodb_lock_wait_timeout = %[1]d", d/time.Second)
}

// Unlimited exempts a statement from QueryLimit on MariaDB. It is for writes, which their batches bound, and for
// statements that read the binlog, which lock no table.
func Unlimited(version, statement string) string {
	if IsMariaDB(version) {
		return "SET STATEMENT max_statement_time = 0 FOR " + statement
	}
	return statement
}

// LockHoldersSQL returns the statement that shows an administrator which sessions hold locks, the likeliest first. It
// leaves out those that wait themselves. Where the locks on tables are not recorded, it lists sessions by their
// transactions: on MySQL 5.7 and MariaDB, and without Performance Schema, as on RDS by default.
func LockHoldersSQL(version string) string {
	const sessions = "FROM information_schema.PROCESSLIST " +
		"LEFT JOIN information_schema.INNODB_TRX ON trx_mysql_thread_id = ID " +
		"WHERE COMMAND IN ('Sleep', 'Query') AND COALESCE(STATE, '') NOT LIKE 'Waiting for%' AND ID <> CONNECTION_ID()"
	const oldestFirst = "trx_started IS NULL, trx_started"
	if IsMariaDB(version) || IsMySQL57(version) {
		return "SELECT ID, USER, DB, TIME, LEFT(INFO, 60) AS statement, trx_started " + sessions +
			" ORDER BY " + oldestFirst + ", TIME DESC;"
	}

	const locks = "FROM performance_schema.metadata_locks"
	const pending = locks + " WHERE LOCK_STATUS = 'PENDING'"
	const recorded = "SELECT PROCESSLIST_ID, PROCESSLIST_USER, PROCESSLIST_TIME, OBJECT_SCHEMA, OBJECT_NAME, LOCK_TYPE, " +
		"LOCK_TYPE NOT IN ('SHARED_READ', 'SHARED_WRITE', 'INTENTION_EXCLUSIVE') " +
		"OR EXISTS (SELECT 1 " + pending + " AND OBJECT_SCHEMA <=> held.OBJECT_SCHEMA " +
		"AND OBJECT_NAME <=> held.OBJECT_NAME) AS blocking, NULL AS trx_started " +
		locks + " held JOIN performance_schema.threads ON THREAD_ID = OWNER_THREAD_ID " +
		"WHERE OBJECT_TYPE IN ('TABLE', 'GLOBAL') AND PROCESSLIST_ID <> CONNECTION_ID() " +
		"AND THREAD_ID NOT IN (SELECT OWNER_THREAD_ID " + pending + ")"

	// A server that records locks shows at least those of this statement.
	const unrecorded = "SELECT ID, USER, TIME, DB, NULL, NULL, NULL, trx_started " + sessions +
		" AND NOT EXISTS (SELECT 1 " + locks + ")"
	return recorded + " UNION ALL " + unrecorded + " ORDER BY blocking DESC, " + oldestFirst + ", PROCESSLIST_TIME DESC;"
}
