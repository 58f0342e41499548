package snapshot

import (
	"context"
	"errors"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rowscan"
)

// Found is what Check says of a table.
type Found struct {
	Table string
	Err   error // why it cannot be read, a *Fault; nil where it can, and where it is not there
	// Key are the columns in whose order it is read. Ordered tells whether that is about the order of the inserts.
	Key     []string
	Ordered bool
	Exists  bool
}

// Check looks at tables on a server without reading their rows. Its error is that of a server that cannot be asked.
func Check(ctx context.Context, l mysqlconn.Login, tables []Table) ([]Found, error) {
	c, err := mysqlconn.Dial(ctx, l)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	if err := c.LimitLockWaits(ctx, mysqlsession.LockWait); err != nil { // a lock must not delay a start for long
		return nil, err
	}
	if err := rowscan.Prepare(ctx, c); err != nil {
		return nil, err
	}
	var all []Found
	for i := range tables {
		f, err := check(ctx, c, &tables[i], l.User)
		if err != nil {
			return nil, err
		}
		all = append(all, f)
	}
	return all, nil
}

func check(ctx context.Context, c *mysqlconn.Conn, t *Table, user string) (Found, error) {
	f := Found{Table: t.Name.String()}
	p, err := t.plan(ctx, c, nil)
	switch {
	case mysqlconn.TableDenied(err): // MySQL answers so for a missing table too
		grant := "GRANT SELECT ON " + sqlname.QuoteTable(t.Name) + " TO " + quote.SQL(user) + "@'%'"
		f.Err = &Fault{
			f.Table, "does not exist, or cannot be read by this user",
			"check its name, or run " + grant,
		}
		return f, nil
	case errors.As(err, new(*Fault)):
		f.Err = err
		return f, nil
	case err != nil || p == nil:
		return f, err
	}
	f.Exists, f.Key = true, p.KeyNames()
	f.Ordered = t.inCommitOrder(p)
	// Run the real statement for no rows, so that the server checks the user's condition.
	rows, err := p.Select(ctx, c, rowscan.Query{Conditions: append(t.filter(), "FALSE"), Timeout: askTimeout})
	if err == nil {
		_, err = rows.Next(new(binlog.Row))
	}
	if mysqlconn.StatementWrong(err) {
		f.Err = &Fault{f.Table, "cannot be selected as snapshot.where says: " + err.Error(), "correct it"}
		return f, nil
	}
	if err == nil {
		err = t.asFault(t.scan(p).Check(ctx, c))
	}
	if errors.As(err, new(*Fault)) {
		f.Err = err
		return f, nil
	}
	return f, err
}
