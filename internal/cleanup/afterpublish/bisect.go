package afterpublish

import (
	"slices"

	"outbox-relay/internal/mysql/mysqlconn"
)

// This file keeps one row from blocking a whole batch. If MySQL rejects a statement because of a single row, for
// example because a foreign key refers to it, the error does not say which row that is. So the batch is halved
// repeatedly, until the rejected row is alone and all other rows are written. The marker, retention and the poller use
// it.

// WriteBisecting calls write with all rows. If the server rejects the write because of a row (mysqlconn.RowRefused),
// WriteBisecting tries each half of the rows in the same way. It calls refused for each row that is rejected on its
// own. Any other error of write, and any error of refused, is returned at once. A write that fails must change nothing.
//
// For example, if row 3 of rows 1-4 is rejected, the writes are 1-4 (fails), 1-2, 3-4 (fails), 3 (fails) and 4.
func WriteBisecting[T any](rows []T, write func([]T) error, refused func(row T, cause error) error) error {
	return bisect(rows, mysqlconn.RowRefused, write, refused)
}

// bisect is like WriteBisecting, but split decides for which errors the rows are halved.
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
