package rowscan

import (
	"context"

	"outbox-relay/internal/mysql/mysqlconn"
)

// TypeConn is the second connection on which the types of ambiguous JSON values are looked up, while the first is busy
// with the rows. The zero value connects when it is first needed. Close it together with the first connection.
type TypeConn struct {
	conn *mysqlconn.Conn
}

func (t *TypeConn) open(ctx context.Context, login mysqlconn.Login) (*mysqlconn.Conn, error) {
	if t.conn != nil {
		return t.conn, nil
	}
	c, err := mysqlconn.Dial(ctx, login)
	if err != nil {
		return nil, err
	}
	if err := Prepare(ctx, c); err != nil {
		c.Close()
		return nil, err
	}
	t.conn = c
	return c, nil
}

// Close closes the connection if it is open. A later lookup opens a new one.
func (t *TypeConn) Close() {
	if t.conn != nil {
		t.conn.Close()
		t.conn = nil
	}
}
