package mark

import (
	"errors"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"
)

// codeCannotConvert is MariaDB's error for a write that converts a character which has no equivalent in Unicode.
const codeCannotConvert = 1977

// Errors with the general SQLSTATE that a row's values cause.
var rowErrors = []uint16{
	mysql.WARN_DATA_TRUNCATED, mysql.ER_TRUNCATED_WRONG_VALUE_FOR_FIELD, mysql.ER_NO_PARTITION_FOR_GIVEN_VALUE,
	mysql.ER_WARN_ALLOWED_PACKET_OVERFLOWED, mysql.ER_SIGNAL_EXCEPTION, codeCannotConvert,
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

// StepOver calls write for rows. While the error is RowRefused it calls write for each half instead, and in the end
// refused for each row that fails alone. A write that fails must roll back. Any other error ends it.
func StepOver[T any](rows []T, write func([]T) error, refused func(row T, cause error) error) error {
	return bisect(rows, RowRefused, write, refused)
}

func bisect[T any](rows []T, split func(error) bool, write func([]T) error, refused func(T, error) error) error {
	if len(rows) == 0 {
		return nil
	}
	err := write(rows)
	switch {
	case err == nil || !split(err):
		return err
	case len(rows) == 1:
		return refused(rows[0], err)
	}
	for half := range slices.Chunk(rows, (len(rows)+1)/2) {
		if err := bisect(half, split, write, refused); err != nil {
			return err
		}
	}
	return nil
}
