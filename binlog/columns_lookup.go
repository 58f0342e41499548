package binlog

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/layouts"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
)

// If the binlog has no column names, they must come from information_schema. But that shows today's columns, and the
// Reader may be at a row from before an ALTER TABLE. So a lookup also scans the unread binlog for DDL (see ddlScan),
// and undoes that DDL on today's columns. If the DDL cannot be undone, the lookup fails instead of guessing.

const (
	// lookupTimeout bounds one statement of a lookup, which can wait for an ALTER that waits for a long transaction.
	lookupTimeout = 30 * time.Second
	// lookupBatch is the number of tables per statement.
	lookupBatch = 100
	// lookupRounds is how often a lookup is tried when DDL runs at the same time.
	lookupRounds = 5

	codeTablespaceMissing   = 1812 // ER_TABLESPACE_MISSING
	codeTablespaceDiscarded = 1814 // ER_TABLESPACE_DISCARDED
)

var (
	errNoTable      = errors.New("the server has no such table now")
	errTableDenied  = errors.New("the relay's user may not read the table")
	errLookupRacing = errors.New("the table keeps changing")
)

// lookupResult is what a lookup found out about one table.
type lookupResult struct {
	layout ddl.Layout   // at the requested position; with err only a guess
	alters []laterAlter // between that position and the lookup
	err    error        // why the layout is not proved
}

type lookupResults map[catalog.TableName]*lookupResult

// schedule requests a lookup before a row needs it, since later DDL can make it impossible.
func (c *columnTracker) schedule(tables ...catalog.TableName) {
	if !c.selfDescribing() {
		c.due, c.lookupDue = append(c.due, tables...), true
	}
}

func (c *columnTracker) scheduleAll() {
	c.schedule(slices.DeleteFunc(slices.Clone(c.reader.opts.Tables), catalog.TableName.IsPattern)...)
}

// lookUpDue runs the scheduled lookup. A failure is reported only when a row needs the columns.
func (c *columnTracker) lookUpDue() {
	due, template := c.due, c.template
	c.due, c.template, c.lookupDue = nil, catalog.TableName{}, false
	unknown := slices.DeleteFunc(slices.Clone(due), func(t catalog.TableName) bool { return !c.incomplete(t) })
	unknown, from := c.reader.afterCatchUps(unknown)
	if len(unknown) > 0 || c.mustList() {
		if _, err := c.lookUp(unknown, from); err != nil {
			c.reader.log.Debug("cannot look up columns yet", "err", err)
		}
	}
	if template != (catalog.TableName{}) && c.Current(due[0]) != nil {
		c.set(template, c.Current(due[0])) // so that further copies need no lookup
	}
}

func (c *columnTracker) mustList() bool {
	return !c.listed && slices.ContainsFunc(c.reader.opts.Tables, catalog.TableName.IsPattern)
}

// lookUp finds the layouts that tables had at position from, and remembers those that were unknown. The first call
// includes all tables that match a pattern. Its error is a failure of the server or the connection.
func (c *columnTracker) lookUp(tables []catalog.TableName, from *gtid.Set) (lookupResults, error) {
	c.reader.opts.BeforeWait()
	login := c.reader.dump.conn.Login()
	failed := func(err error) error { return fmt.Errorf("looking up columns on %s: %w", login.At(), err) }
	conn, err := Dial(c.reader.ctx, login)
	if err != nil {
		return nil, failed(err)
	}
	defer conn.Close()
	if tables, err = c.withMatching(conn, tables); err != nil {
		return nil, failed(err)
	}

	// A table whose DDL ran during the lookup is looked up again.
	results := lookupResults{}
	defer c.remember(results)
	for round := 0; len(tables) > 0; round++ {
		if round == lookupRounds {
			return nil, failed(errLookupRacing)
		}
		found, err := c.lookUpOnce(conn, tables, from)
		if err != nil {
			return nil, failed(err)
		}
		tables = nil
		for name, result := range found {
			results[name] = result
			if errors.Is(result.err, errLookupRacing) {
				tables = append(tables, name)
			}
		}
	}
	c.listed = true
	return results, nil
}

// withMatching adds the unknown tables of patterns if they are due, and removes duplicates.
func (c *columnTracker) withMatching(conn *Conn, tables []catalog.TableName) ([]catalog.TableName, error) {
	if c.mustList() {
		err := catalog.EachTable(c.reader.ctx, conn.Conn, lookupTimeout, func(name catalog.TableName) {
			if key := c.key(name); c.watches(key) && c.Current(key) == nil {
				tables = append(tables, key)
			}
		})
		if err != nil {
			return nil, err
		}
	}
	slices.SortFunc(tables, layouts.CompareTableNames)
	return slices.Compact(tables), nil
}

func (c *columnTracker) remember(results lookupResults) {
	learned := 0
	for name, result := range results {
		if result.err != nil {
			continue
		}
		unknown := c.Current(name) == nil
		if unknown || c.incomplete(name) && result.layout.IsExact() {
			c.Refine(name, result.layout, fromLookup)
			learned++
		}
	}
	if learned > 0 {
		c.reader.log.Info("read column names from information_schema", "tables", learned)
	}
}

// lookUpOnce reads today's layouts, then undoes the DDL that the binlog holds after position from.
func (c *columnTracker) lookUpOnce(conn *Conn, tables []catalog.TableName, from *gtid.Set) (lookupResults, error) {
	// The layouts are read between two reads of gtid_executed, so that the scan can tell which DDL they already include.
	a := &ddlScan{owner: c, results: lookupResults{}}
	var err error
	if a.before, err = conn.Executed(c.reader.ctx, lookupTimeout); err != nil {
		return nil, err
	}
	for batch := range slices.Chunk(tables, lookupBatch) {
		if err := c.describe(conn, batch, a.results); err != nil {
			return nil, err
		}
	}
	if a.after, err = conn.Executed(c.reader.ctx, lookupTimeout); err != nil {
		return nil, err
	}

	err = a.scan(c.reader.dump.conn.Login(), from)
	if hole, ok := errors.AsType[*SourceError](err); ok && hole.Reason == ReasonPurged && c.reader.dump.archive != nil {
		for _, result := range a.results { // the hole lies ahead, so a skip of it would not prove these columns
			result.err = cmp.Or(result.err, fmt.Errorf("later schema changes are unknown: %s", hole.Detail))
		}
	} else if err != nil {
		return nil, fmt.Errorf("scanning the binlog for schema changes: %w", err)
	}
	for _, result := range a.results {
		result.undoAlters()
	}
	return a.results, nil
}

// undoAlters turns today's layout into that at the requested position.
func (l *lookupResult) undoAlters() {
	for _, alter := range slices.Backward(l.alters) {
		before := alter.changes.Undo(l.layout)
		if before == nil {
			if l.err == nil {
				l.err = fmt.Errorf("ALTER TABLE in transaction %s does not match the table's current columns", alter.gtid)
			}
			return
		}
		l.layout = before
	}
}

// describe adds today's layouts to results. information_schema does not wait for running DDL, but opening a table
// does. So the tables are opened before, for DDL that is logged but not yet visible, and again after, for DDL that is
// visible but not yet in gtid_executed.
func (c *columnTracker) describe(conn *Conn, tables []catalog.TableName, results lookupResults) error {
	for _, name := range tables {
		results[name] = &lookupResult{}
	}
	if err := c.openTables(conn, tables, results); err != nil {
		return err
	}

	spelled := c.spelled(tables)
	described, err := catalog.Layouts(c.reader.ctx, conn.Conn, lookupTimeout, spelled)
	if err != nil {
		return err
	}
	for i, name := range tables {
		result := results[name]
		result.layout = described[i]
		// A view has no primary key. Its columns say nothing about the rows of a table that once had its name.
		if result.layout != nil && !slices.ContainsFunc(result.layout, func(c ddl.Column) bool { return c.PrimaryKey }) {
			if err := catalog.RejectView(c.reader.ctx, conn.Conn, lookupTimeout, spelled[i]); mysqlconn.TableMissing(err) {
				result.layout = nil
			} else if err != nil {
				return err
			}
		}
		if result.layout == nil && result.err == nil {
			result.err = errNoTable
		}
	}
	return c.openTables(conn, tables, results)
}

// spelled returns the names under which information_schema finds the tables.
func (c *columnTracker) spelled(tables []catalog.TableName) []catalog.TableName {
	spelled := slices.Clone(tables)
	if c.reader.watched.fold {
		for i, t := range tables {
			spelled[i] = catalog.TableName{Schema: strings.ToLower(t.Schema), Name: strings.ToLower(t.Name)}
		}
	}
	return spelled
}

// openTables waits for running DDL on the tables, and records in results which ones cannot be read.
func (c *columnTracker) openTables(conn *Conn, tables []catalog.TableName, results lookupResults) error {
	var selects []string
	for _, t := range tables {
		selects = append(selects, "(SELECT 1 FROM "+sqlname.Quote(t.Schema)+"."+sqlname.Quote(t.Name)+" LIMIT 0)")
	}
	_, err := conn.Rows(c.reader.ctx, lookupTimeout, strings.Join(selects, " UNION ALL "))
	switch {
	case !mysqlconn.Refused(err), mysqlconn.LockConflict(err):
		return err
	case len(tables) > 1:
		// One refused table fails the whole statement, so each is opened on its own.
		for one := range slices.Chunk(tables, 1) {
			if err := c.openTables(conn, one, results); err != nil {
				return err
			}
		}
	case mysqlconn.TableDenied(err):
		results[tables[0]].err = errTableDenied
	case mysqlconn.TableMissing(err):
		results[tables[0]].err = errNoTable
	case mysqlconn.HasCode(err, codeTablespaceMissing, codeTablespaceDiscarded): // raised once the table's lock is held
	default:
		return err
	}
	return nil
}
