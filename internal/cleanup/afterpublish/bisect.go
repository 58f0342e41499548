package afterpublish

import (
	"slices"

	"outbox-relay/internal/mysql/mysqlconn"
)

// WriteBisecting calls write for rows. While the error is RowRefused it calls write for each half instead, and in the end
// refused for each row that fails alone. A write that fails must roll back. Any other error ends it.
func WriteBisecting[T any](rows []T, write func([]T) error, refused func(row T, cause error) error) error {
	return bisect(rows, mysqlconn.RowRefused, write, refused)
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
