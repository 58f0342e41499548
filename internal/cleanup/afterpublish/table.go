package afterpublish

import (
	"context"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/table/outbox"
)

// This file builds the UPDATE and DELETE statements for an outbox table. The marker, retention and the poller all use
// it. A deleted row cannot be published again, so a DELETE that matches rows is available only from DeleteStatements,
// which requires a decision of the gate.

// statementTimeout is how long a query waits for the server's response.
const statementTimeout = 30 * time.Second

// Table is an outbox table with the statements that mark and delete its rows. It is valid until the table is altered.
type Table struct {
	*outbox.Table

	// writeConfirmedAt is when a SELECT last confirmed that a write to this table had its intended effect. A trigger can
	// undo a write, so writer.execAndConfirm repeats that check regularly.
	writeConfirmedAt time.Time
}

// Describe reads the definition of a table from the server, and combines it with the table's policy from rules.
// foldCase is set if the server compares table names without regard to case.
func Describe(
	ctx context.Context, rules outbox.Rules, c *mysqlconn.Conn, name catalog.TableName, foldCase bool,
) (*Table, error) {
	described, err := rules.Describe(ctx, c, name, foldCase)
	if err != nil {
		return nil, err
	}
	return &Table{Table: described}, nil
}

// DeleteStatements returns the statements that delete the rows selected by where, which must include a condition on the
// primary key. It returns an error unless the gate's decision allows deleting.
//
// If the table has an archive, the result is an INSERT into the archive followed by the DELETE, and the caller must run
// both in one transaction. Otherwise the result is only the DELETE.
func (t *Table) DeleteStatements(decision cleanup.Decision, where string) ([]string, error) {
	if err := decision.Err(); err != nil {
		return nil, err
	}
	return t.deleteSQL(where), nil
}

// dryRunDeleteSQL returns statements that need the same privileges as those of DeleteStatements, but match no row. The
// check command uses them to test the privileges.
func (t *Table) dryRunDeleteSQL(where string) []string {
	return t.deleteSQL(outbox.Never + " AND (" + where + ")")
}

// deleteSQL builds the statements without asking for the gate's decision. Only DeleteStatements and dryRunDeleteSQL may
// call it.
func (t *Table) deleteSQL(where string) []string {
	// If a statement mentions only key columns, the optimizer may scan the whole index, and then waits for the locks of
	// uncommitted INSERTs. A condition on another column, which is always true, prevents that plan. t.Stored has all
	// columns except the generated ones.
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

// archiveValueSQL returns the expression for the value that the archive stores in column c. Usually that is the row's
// own value. With action: delete, however, the row was never marked in the outbox table, so the archived copy gets the
// current time as published_at and the status of a published row. If the status column cannot store that status
// (Holds), the copy keeps the row's own status.
func (t *Table) archiveValueSQL(c *event.Column) string {
	switch {
	case t.Policy.Action != outbox.Delete: // the row is already marked, so it is copied unchanged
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

// withAdvice adds instructions for the operator to the error of a write, if the cause is a missing privilege or a
// missing or unsuitable archive table. It returns other errors, and nil, unchanged.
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
