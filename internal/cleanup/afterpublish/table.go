package afterpublish

import (
	"context"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/table/outbox"
)

// statementTimeout bounds the wait for a response.
const statementTimeout = 30 * time.Second

// Table is an outbox table with the statements that mark and delete its rows. It is valid until the table is altered.
type Table struct {
	*outbox.Table

	writeConfirmedAt time.Time // when the marker last saw a write to this table have its effect
}

// Describe is outbox.Rules.Describe for a caller that writes to the table.
func Describe(
	ctx context.Context, rules outbox.Rules, c *mysqlconn.Conn, name binlog.TableName, foldCase bool,
) (*Table, error) {
	described, err := rules.Describe(ctx, c, name, foldCase)
	if err != nil {
		return nil, err
	}
	return &Table{Table: described}, nil
}

// DeleteStatements returns the statements that delete the published rows which meet a condition on the primary key.
// With an archive there are two, which must run in one transaction. The last is the DELETE.
func (t *Table) DeleteStatements(decision cleanup.Decision, where string) ([]string, error) {
	if err := decision.Err(); err != nil {
		return nil, err
	}
	return t.deleteSQL(where), nil
}

// dryRunDeleteSQL returns statements that need the privileges of DeleteStatements, and match no row.
func (t *Table) dryRunDeleteSQL(where string) []string {
	return t.deleteSQL(outbox.Never + " AND (" + where + ")")
}

// deleteSQL is only for the two functions above.
func (t *Table) deleteSQL(where string) []string {
	// If the statement needs only the key, the optimizer may scan the whole index, and wait for open inserts.
	if i := slices.IndexFunc(t.Stored, func(c *event.Column) bool { return !c.PrimaryKey }); i >= 0 {
		where += " AND ISNULL(" + outbox.Quoted(t.Stored[i]) + ") IN (0, 1)"
	}
	remove := fmt.Sprintf("DELETE %s FROM %s WHERE %s", sqlname.QuoteTable(t.Name), t.ByKey(), where)
	archive, ok := t.Policy.ArchiveOf(t.Name)
	if !ok {
		return []string{remove}
	}
	return []string{
		fmt.Sprintf("INSERT INTO %s (%s) SELECT %s FROM %s WHERE %s FOR UPDATE",
			sqlname.QuoteTable(archive), outbox.List(t.Stored, outbox.Quoted), outbox.List(t.Stored, t.archiveValueSQL),
			t.ByKey(), where),
		remove,
	}
}

// archiveValueSQL returns what the archive gets for a column. A row that is deleted at once is marked on its way.
func (t *Table) archiveValueSQL(c *event.Column) string {
	switch {
	case t.Policy.Action != outbox.Delete:
	case c == t.PublishedAt:
		return t.QuickNow(c)
	case c == t.Status && t.Holds(t.Values.Published):
		return t.StatusLiteral(t.Values.Published)
	}
	return outbox.Quoted(c)
}

func (t *Table) updateSQL(set, where string) string {
	return fmt.Sprintf("UPDATE %s SET %s WHERE %s", t.ByKey(), set, where)
}

// withAdvice adds the remedy to the error of a write.
func (t *Table) withAdvice(err error) error {
	archive, archived := t.Policy.ArchiveOf(t.Name)
	switch {
	case mysqlconn.Denied(err):
		return problem.Wrap(err, problem.GrantsStep())
	case archived && mysqlconn.TableMissing(err):
		create := "CREATE TABLE " + sqlname.QuoteTable(archive) + " LIKE " + sqlname.QuoteTable(t.Name) + ";"
		return problem.Wrap(err, problem.Run(problem.Fix, "create the archive with", create))
	case archived && mysqlconn.StatementWrong(err):
		return fmt.Errorf("%w; the archive %s needs every column of the table", err, archive)
	}
	return err
}
