package trouble

import (
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
)

// Grants returns the steps that give the account of a connection what the configuration needs for tables. It may
// query the connection, and blocks for that.
type Grants func(c *mysqlconn.Conn, tables []catalog.TableName) problem.Steps

// Advise returns err with those steps in place of its own, if the server denied a statement on c. It returns any other
// error as it is, and so does a nil Grants.
func (g Grants) Advise(c *mysqlconn.Conn, err error, tables ...catalog.TableName) error {
	if g == nil || !mysqlconn.Denied(err) {
		return err
	}
	return problem.Wrap(denial{problem.From("", err).What, err}, g(c, tables[:min(len(tables), maxListed)])...)
}

// denial is an error without the advice that its message had.
type denial struct {
	what string
	err  error
}

func (d denial) Error() string { return d.what }

func (d denial) Unwrap() error { return d.err }
