package mark

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/mysql/sqlname"
)

// statementTimeout bounds the wait for a response.
const statementTimeout = 30 * time.Second

// Table is an outbox table as the server has it now. It is valid until the table is altered.
type Table struct {
	*Layout

	Name      binlog.TableName
	Policy    Policy
	Described *catalog.Table

	columns       []event.Column
	key           []*event.Column // the primary key, in index order
	autoIncrement bool            // of the key's first column
	stored        []*event.Column // all but the generated columns
	stable        []*event.Column // those that tell a row from a later one with the same key

	verified time.Time // when the marker last saw a write to this table have its effect
}

// Tables returns the tables of the rules that have an action, each once. It expands patterns.
func (rules Rules) Tables(ctx context.Context, c *mysqlconn.Conn, foldCase bool) ([]binlog.TableName, error) {
	visible, err := rules.Visible(ctx, c)
	if err != nil {
		return nil, err
	}
	return rules.Among(visible, foldCase), nil
}

// Visible returns all tables that the account can see, or nil if no rule has a pattern.
func (rules Rules) Visible(ctx context.Context, c *mysqlconn.Conn) ([]binlog.TableName, error) {
	if !slices.ContainsFunc(rules, func(r Rule) bool { return r.Table.IsPattern() }) {
		return nil, nil
	}
	visible := []binlog.TableName{}
	err := catalog.EachTable(ctx, c, statementTimeout, func(t binlog.TableName) { visible = append(visible, t) })
	if err != nil {
		return nil, fmt.Errorf("listing the tables: %w", err)
	}
	return visible, nil
}

// Among is Tables for a result of Visible.
func (rules Rules) Among(visible []binlog.TableName, foldCase bool) (tables []binlog.TableName) {
	seen := map[binlog.TableName]bool{}
	for _, r := range rules {
		names := []binlog.TableName{r.Table}
		if r.Table.IsPattern() {
			names = slices.DeleteFunc(slices.Clone(visible), func(t binlog.TableName) bool {
				return !r.Table.Matches([]byte(t.Schema), []byte(t.Name), foldCase)
			})
		}
		for _, name := range names {
			if policy, _ := rules.PolicyOf(name, foldCase); !seen[name] && policy.Action != None {
				seen[name], tables = true, append(tables, name)
			}
		}
	}
	return tables
}

// Describe looks up a table and applies its policy. mysqlconn.TableMissing recognizes the error for a dropped table.
func (rules Rules) Describe(
	ctx context.Context, c *mysqlconn.Conn, name binlog.TableName, foldCase bool,
) (*Table, error) {
	t := &Table{Name: name}
	t.Policy, _ = rules.PolicyOf(name, foldCase)
	if archive, ok := t.Policy.ArchiveOf(name); ok {
		if _, watched := rules.PolicyOf(archive, foldCase); watched {
			return nil, fmt.Errorf("a rule watches the archive %s, so its rows would be published again; "+
				"set after_publish.archive to a name that no rule matches", archive)
		}
	}
	described, err := catalog.Describe(ctx, c, statementTimeout, name)
	if err != nil {
		return nil, err
	}
	t.Described = described
	t.columns = described.EventColumns()
	if t.Layout, err = NewLayout(t.Policy, t.columns); err != nil {
		return nil, err
	}
	// A statement that names the variable is unsafe to log: a replica would use its own.
	zone, err := c.Query(ctx, statementTimeout, "SELECT @@global.time_zone FROM DUAL WHERE "+primary.LogsStatements)
	if err != nil {
		return nil, err
	}
	if zone != "" {
		t.serverZone = textLiteral(zone)
	}
	if err := t.findKey(); err != nil {
		return nil, err
	}
	for i := range t.columns {
		t.classify(&t.columns[i], &described.Columns[i])
	}
	if err := t.CheckNewRows(); err != nil && t.Policy.Action == Mark {
		return nil, err
	}
	return t, nil
}

func (t *Table) findKey() error {
	parts := t.Described.PrimaryKey()
	if len(parts) == 0 {
		return errors.New("after_publish needs a primary key; add one")
	}
	for _, part := range parts {
		i := ColumnIndex(t.columns, part)
		if i < 0 || t.columns[i].Type == event.ColumnFloat || t.columns[i].Type == event.ColumnGeometry {
			return fmt.Errorf("after_publish cannot find rows by column %q; choose another primary key", part)
		}
		t.key = append(t.key, &t.columns[i])
	}
	return nil
}

// classify adds a column to the lists that it belongs in.
func (t *Table) classify(c *event.Column, facts *catalog.Column) {
	if facts.Generated {
		return
	}
	t.stored = append(t.stored, c)
	switch {
	case facts.OnUpdate:
		t.touched = append(t.touched, c)
	case c == t.Status, c == t.PublishedAt, c == t.Attempts, c == t.LastError:
	case strings.EqualFold(c.Name, "locked_by"), strings.EqualFold(c.Name, "locked_until"):
	case facts.Zerofill: // the binlog does not say so
	default:
		t.stable = append(t.stable, c)
	}
	if c == t.key[0] {
		t.autoIncrement = facts.AutoIncrement
	}
}

// DeleteStatements returns the statements that delete the published rows which meet a condition on the primary key.
// With an archive there are two, which must run in one transaction. The last is the DELETE.
func (t *Table) DeleteStatements(where string) []string {
	// If the statement needs only the key, the optimizer may scan the whole index, and wait for open inserts.
	if i := slices.IndexFunc(t.stored, func(c *event.Column) bool { return !c.PrimaryKey }); i >= 0 {
		where += " AND ISNULL(" + quoted(t.stored[i]) + ") IN (0, 1)"
	}
	remove := fmt.Sprintf("DELETE %s FROM %s WHERE %s", sqlname.QuoteTable(t.Name), t.byKey(), where)
	archive, ok := t.Policy.ArchiveOf(t.Name)
	if !ok {
		return []string{remove}
	}
	return []string{
		fmt.Sprintf("INSERT INTO %s (%s) SELECT %s FROM %s WHERE %s FOR UPDATE",
			sqlname.QuoteTable(archive), list(t.stored, quoted), list(t.stored, t.archived), t.byKey(), where),
		remove,
	}
}

// archived returns what the archive gets for a column. A row that is deleted at once is marked on its way.
func (t *Table) archived(c *event.Column) string {
	switch {
	case t.Policy.Action != Delete:
	case c == t.PublishedAt:
		return t.quickNow(c)
	case c == t.Status && t.Holds(t.Values.Published):
		return t.statusLiteral(t.Values.Published)
	}
	return quoted(c)
}

func (t *Table) keyNames() (names []string) {
	for _, c := range t.key {
		names = append(names, c.Name)
	}
	return names
}

// byKey names the table for a statement that locks rows. A scan would wait for the application's open transactions.
func (t *Table) byKey() string { return sqlname.QuoteTable(t.Name) + " FORCE INDEX (PRIMARY)" }

// list returns the SQL for each item, separated by commas.
func list[T any](items []T, sql func(T) string) string { return join(items, ", ", sql) }

func join[T any](items []T, separator string, sql func(T) string) string {
	parts := make([]string, len(items))
	for i, item := range items {
		parts[i] = sql(item)
	}
	return strings.Join(parts, separator)
}
