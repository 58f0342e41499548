package poll

import (
	"context"
	"errors"

	"outbox-relay/binlog"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/table/rowscan"
)

// batchRows bounds the rows of one statement. From 1,000 values on, MariaDB turns an IN list into a join.
const batchRows = 500

// read calls visit for each of the given rows that exists. A row is valid only during its call. q must have the row
// limit, and may add conditions, an expression and a lock.
//
// read returns errAltered if the table no longer has this layout. The caller must then discard the rows, because they
// may have been decoded wrongly.
func (l *layout) read(
	ctx context.Context, c *conn, ids []rowscan.RowID, q rowscan.Query,
	visit func(rowscan.RowID, *binlog.Row, *rowscan.Rows),
) error {
	q.Conditions = append([]string{l.byID.Among(ids)}, q.Conditions...)
	q.Limit = len(ids)
	q.Timeout = statementTimeout
	if l.settings.LookUpTypes {
		q.TypeConn = &c.types
	}
	rows, err := l.byID.Select(ctx, c.Conn, q)
	if err != nil {
		return c.closeUnlessRefused(err)
	}

	var row binlog.Row
	for {
		var id rowscan.RowID
		ok, err := rows.Next(&row)
		if ok {
			id, err = rows.RowID()
		}
		if err != nil {
			if !rows.Ended() { // the rest of the result would be taken for the answer to the next statement
				c.close()
			}
			return err
		}
		if !ok {
			return l.checkUnaltered(ctx, c)
		}
		visit(id, &row, rows)
	}
}

// undecodable reports whether layout.read failed because it could not decode a value.
func undecodable(err error) bool {
	return errors.Is(err, value.ErrMalformed) || errors.As(err, new(*value.UnsupportedError))
}
