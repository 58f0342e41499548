package mysqlconn

import (
	"errors"
	"slices"

	"github.com/go-mysql-org/go-mysql/mysql"
)

// Error codes for a missing privilege on a table.
const (
	codeDatabaseDenied = 1044 // ER_DBACCESS_DENIED_ERROR
	codeTableDenied    = 1142 // ER_TABLEACCESS_DENIED_ERROR
	codeColumnDenied   = 1143 // ER_COLUMNACCESS_DENIED_ERROR
)

// TableDenied reports whether the server refused a statement because the user lacks a privilege on its table.
func TableDenied(err error) bool {
	return HasCode(err, codeDatabaseDenied, codeTableDenied, codeColumnDenied)
}

// TableMissing reports whether the server refused a statement because its table or database does not exist.
func TableMissing(err error) bool { return HasCode(err, mysql.ER_NO_SUCH_TABLE, mysql.ER_BAD_DB_ERROR) }

// StatementWrong reports whether the server refused a statement as invalid, so that retrying it cannot succeed.
func StatementWrong(err error) bool {
	return HasCode(err, mysql.ER_PARSE_ERROR, mysql.ER_BAD_FIELD_ERROR, mysql.ER_SP_DOES_NOT_EXIST,
		mysql.ER_WRONG_FIELD_WITH_GROUP, mysql.ER_INVALID_GROUP_FUNC_USE, mysql.ER_OPERAND_COLUMNS,
		mysql.ER_WRONG_PARAMCOUNT_TO_NATIVE_FCT)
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
