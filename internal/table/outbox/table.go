package outbox

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/mysql/sqlname"
)

// queryTimeout bounds the wait for a response.
const queryTimeout = 30 * time.Second

// Table is an outbox table as the server has it now. It is valid until the table is altered.
type Table struct {
	*Layout

	Name      catalog.TableName
	Policy    Policy
	Described *catalog.Table

	Columns       []event.Column
	Key           []*event.Column // the primary key, in index order
	AutoIncrement bool            // of the key's first column
	Stored        []*event.Column // all but the generated columns
	Stable        []*event.Column // those that tell a row from a later one with the same key
}

// Tables returns the tables of the rules that have an action, each once. It expands patterns.
func (rules Rules) Tables(ctx context.Context, c *mysqlconn.Conn, foldCase bool) ([]catalog.TableName, error) {
	visible, err := rules.Visible(ctx, c)
	if err != nil {
		return nil, err
	}
	return rules.Among(visible, foldCase), nil
}

// Visible returns all tables that the account can see, or nil if no rule has a pattern.
func (rules Rules) Visible(ctx context.Context, c *mysqlconn.Conn) ([]catalog.TableName, error) {
	if !slices.ContainsFunc(rules, func(r Rule) bool { return r.Table.IsPattern() }) {
		return nil, nil
	}
	visible := []catalog.TableName{}
	err := catalog.EachTable(ctx, c, queryTimeout, func(t catalog.TableName) { visible = append(visible, t) })
	if err != nil {
		return nil, fmt.Errorf("listing the tables: %w", err)
	}
	return visible, nil
}

// Among is Tables for a result of Visible.
func (rules Rules) Among(visible []catalog.TableName, foldCase bool) (tables []catalog.TableName) {
	seen := map[catalog.TableName]bool{}
	for _, r := range rules {
		names := []catalog.TableName{r.Table}
		if r.Table.IsPattern() {
			names = slices.DeleteFunc(slices.Clone(visible), func(t catalog.TableName) bool {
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
	ctx context.Context, c *mysqlconn.Conn, name catalog.TableName, foldCase bool,
) (*Table, error) {
	t := &Table{Name: name}
	t.Policy, _ = rules.PolicyOf(name, foldCase)
	if archive, ok := t.Policy.ArchiveOf(name); ok {
		if _, watched := rules.PolicyOf(archive, foldCase); watched {
			return nil, fmt.Errorf("a rule matches the archive table %s, so its rows would be published again; "+
				"set after_publish.archive to a name that no rule matches", archive)
		}
	}
	described, err := catalog.Describe(ctx, c, queryTimeout, name)
	if err != nil {
		return nil, err
	}
	t.Described = described
	t.Columns = described.EventColumns()
	if t.Layout, err = NewLayout(t.Policy, t.Columns); err != nil {
		return nil, err
	}
	// A statement that names the variable is unsafe to log: a replica would use its own.
	zone, err := c.Query(ctx, queryTimeout, "SELECT @@global.time_zone FROM DUAL WHERE "+primary.LogsStatements)
	if err != nil {
		return nil, err
	}
	if zone != "" {
		t.serverZone = TextLiteral(zone)
	}
	if err := t.findKey(); err != nil {
		return nil, err
	}
	for i := range t.Columns {
		t.classify(&t.Columns[i], &described.Columns[i])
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
		i := ColumnIndex(t.Columns, part)
		if i < 0 || t.Columns[i].Type == event.ColumnFloat || t.Columns[i].Type == event.ColumnGeometry {
			return fmt.Errorf("after_publish cannot find rows by column %q; choose another primary key", part)
		}
		t.Key = append(t.Key, &t.Columns[i])
	}
	return nil
}

// classify adds a column to the lists that it belongs in.
func (t *Table) classify(c *event.Column, facts *catalog.Column) {
	if facts.Generated {
		return
	}
	t.Stored = append(t.Stored, c)
	switch {
	case facts.OnUpdate:
		t.Touched = append(t.Touched, c)
	case c == t.Status, c == t.PublishedAt, c == t.Attempts, c == t.LastError:
	case strings.EqualFold(c.Name, "locked_by"), strings.EqualFold(c.Name, "locked_until"):
	case c.Display.Width > 0: // the server's checksum would include the zeros of ZEROFILL
	default:
		t.Stable = append(t.Stable, c)
	}
	if c == t.Key[0] {
		t.AutoIncrement = facts.AutoIncrement
	}
}

// KeyNames returns the names of the primary key's columns, in index order.
func (t *Table) KeyNames() (names []string) {
	for _, c := range t.Key {
		names = append(names, c.Name)
	}
	return names
}

// ByKey names the table for a statement that locks rows. A scan would wait for the application's open transactions.
func (t *Table) ByKey() string { return sqlname.QuoteTable(t.Name) + " FORCE INDEX (PRIMARY)" }
