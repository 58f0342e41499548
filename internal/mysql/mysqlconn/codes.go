package mysqlconn

import (
	"errors"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"
)

// Error codes that callers test singly, with HasCode. A group of codes with one meaning has a predicate instead.
const (
	CodeAccessDenied      = mysql.ER_ACCESS_DENIED_ERROR
	CodeBadDatabaseName   = mysql.ER_WRONG_DB_NAME
	CodeBadTableName      = mysql.ER_WRONG_TABLE_NAME
	CodeDatabaseDenied    = mysql.ER_DBACCESS_DENIED_ERROR
	CodeDeadlock          = mysql.ER_LOCK_DEADLOCK
	CodeDumpFailed        = mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG
	CodeFunctionFailed    = mysql.ER_CANT_INITIALIZE_UDF
	CodeInterrupted       = mysql.ER_QUERY_INTERRUPTED
	CodeLockWaitTimeout   = mysql.ER_LOCK_WAIT_TIMEOUT
	CodeNoColumn          = mysql.ER_BAD_FIELD_ERROR
	CodeNoDefaultDatabase = mysql.ER_NO_DB_ERROR
	CodeNoFunction        = mysql.ER_SP_DOES_NOT_EXIST
	CodeNoPrivilege       = mysql.ER_SPECIFIC_ACCESS_DENIED_ERROR
	CodeNoTable           = mysql.ER_NO_SUCH_TABLE
	CodePacketOverflow    = mysql.ER_WARN_ALLOWED_PACKET_OVERFLOWED
	CodeShutdown          = mysql.ER_SERVER_SHUTDOWN
	CodeSyntax            = mysql.ER_PARSE_ERROR
	CodeTableDenied       = mysql.ER_TABLEACCESS_DENIED_ERROR
	CodeUnknown           = mysql.ER_UNKNOWN_ERROR
	CodeXAFailed          = mysql.ER_XAER_RMERR

	// CodeCannotConvert is MariaDB's error for a write that converts a character which has no equivalent in Unicode.
	CodeCannotConvert = 1977
)

// Refused reports whether err is a response of the server, rather than a failure to get one.
func Refused(err error) bool { return errors.As(err, new(*mysql.MyError)) }

// stateAccessDenied is the SQLSTATE "invalid authorization specification".
const stateAccessDenied = "28000"

// AccessDenied reports whether the server has rejected the account or its credentials. Servers and proxies have several
// codes for that, which share one SQLSTATE.
func AccessDenied(err error) bool {
	e, ok := errors.AsType[*mysql.MyError](err)
	return ok && (e.Code == CodeAccessDenied || e.State == stateAccessDenied)
}

// Broken reports whether a statement failed because the connection could not be read or written.
func Broken(err error) bool { return errors.Is(err, mysql.ErrBadConn) }

// LockConflict reports whether a statement met a deadlock, or waited too long for a lock.
func LockConflict(err error) bool { return HasCode(err, CodeDeadlock, CodeLockWaitTimeout) }

// ConcurrentDDL reports whether a statement failed because its table was altered at the same moment.
func ConcurrentDDL(err error) bool {
	return HasCode(err, mysql.ER_WARN_I_S_SKIPPED_TABLE, mysql.ER_TABLE_DEF_CHANGED)
}

// ServerUnfit reports whether the server refused a login or a statement because of its own state, whatever the table:
// it is full, read-only or shutting down.
func ServerUnfit(err error) bool {
	return AccessDenied(err) || HasCode(err, CodeShutdown, mysql.ER_CON_COUNT_ERROR, mysql.ER_TOO_MANY_USER_CONNECTIONS,
		mysql.ER_USER_LIMIT_REACHED, mysql.ER_OPTION_PREVENTS_STATEMENT, mysql.ER_READ_ONLY_MODE, mysql.ER_DISK_FULL)
}

// TimedOut reports whether the server ended a query because of mysqlsession.QueryLimit.
func TimedOut(err error) bool {
	const ofMySQL, ofMariaDB = 3024, 1969
	return HasCode(err, ofMySQL, ofMariaDB, mysql.ER_FILSORT_ABORT) // MySQL 5.7 has the last one during a sort
}

// Denied reports whether the server refused a statement because the user lacks a privilege of any kind.
func Denied(err error) bool {
	return TableDenied(err) || HasCode(err, CodeNoPrivilege, CodeAccessDenied)
}

// TableDenied reports whether the server refused a statement because the user lacks a privilege on its table.
func TableDenied(err error) bool {
	return HasCode(err, CodeDatabaseDenied, CodeTableDenied, mysql.ER_COLUMNACCESS_DENIED_ERROR)
}

// TableMissing reports whether the server refused a statement because its table or database does not exist.
func TableMissing(err error) bool { return HasCode(err, mysql.ER_NO_SUCH_TABLE, mysql.ER_BAD_DB_ERROR) }

// NoSuchTable returns the error that the server has for a missing table, with another message.
func NoSuchTable(message string) error { return mysql.NewError(mysql.ER_NO_SUCH_TABLE, message) }

// StatementWrong reports whether the server refused a statement as invalid, so that retrying it cannot succeed.
func StatementWrong(err error) bool {
	return HasCode(err, mysql.ER_PARSE_ERROR, mysql.ER_BAD_FIELD_ERROR, mysql.ER_SP_DOES_NOT_EXIST,
		mysql.ER_WRONG_FIELD_WITH_GROUP, mysql.ER_INVALID_GROUP_FUNC_USE, mysql.ER_OPERAND_COLUMNS,
		mysql.ER_WRONG_PARAMCOUNT_TO_NATIVE_FCT)
}

// Errors with the general SQLSTATE that a row's values cause.
var rowErrors = []uint16{
	mysql.WARN_DATA_TRUNCATED, mysql.ER_TRUNCATED_WRONG_VALUE_FOR_FIELD, mysql.ER_NO_PARTITION_FOR_GIVEN_VALUE,
	mysql.ER_WARN_ALLOWED_PACKET_OVERFLOWED, mysql.ER_SIGNAL_EXCEPTION, CodeCannotConvert,
	3008, // a foreign key cascades too deep
	3819, // a CHECK constraint
}

// RowRefused reports whether the server rejected a statement because of one of its rows: by a foreign key, a
// constraint, a trigger, or a value that the archive cannot hold. The other rows can succeed without it.
func RowRefused(err error) bool {
	e, ok := errors.AsType[*mysql.MyError](err)
	if !ok {
		return false
	}
	// The classes of data exceptions, integrity violations and user-defined exceptions.
	inClass := func(class string) bool { return strings.HasPrefix(e.State, class) }
	return slices.ContainsFunc([]string{"22", "23", "45"}, inClass) || slices.Contains(rowErrors, e.Code)
}

// HasCode reports whether err is an error of the server with one of the codes.
func HasCode(err error, codes ...uint16) bool {
	var my *mysql.MyError
	return errors.As(err, &my) && slices.Contains(codes, my.Code)
}

// Code returns the code of a server's error, or 0.
func Code(err error) uint16 {
	if e, ok := errors.AsType[*mysql.MyError](err); ok {
		return e.Code
	}
	return 0
}
