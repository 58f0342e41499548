package poll

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/trouble"
	"outbox-relay/router"
)

// Options describe the tables of a relay and how to reach them.
type Options struct {
	// Name is the relay's name. A leader takes over the leases of earlier leaders with the same name, without waiting for
	// them to expire.
	Name     string
	Cluster  string // identifies the Kafka cluster, to tell pollers with different destinations apart
	Primary  primary.Finder
	Routes   router.Options
	Marking  outbox.Rules
	Settings func(table catalog.TableName, foldCase bool) Settings

	Interval time.Duration // between polls of an idle table
	Lease    time.Duration // how long a claim keeps other workers away from a row, unless it is renewed
	RowLimit int64         // bytes; a larger row is read without its large values
	Memory   int64         // bytes for remembering the keys of rows that are held back
	TempDir  string        // for the list of a backlog that no index sorts; empty means the system's
	ReadOnly bool          // rows are neither leased nor marked, for runs that only print them

	// SkipsSent leaves out the rows that an earlier publisher has marked with an outbox.SentMark. It is only for binlog
	// mode, because a poller would publish those rows.
	SkipsSent bool

	// Overdue supplies the backlog of a table with a delayed delete, where most pending rows are already delivered. It
	// returns the number of rows that remain although their delay is over, and when the first of them was written. It may
	// be nil.
	Overdue func(catalog.TableName) (rows int64, oldest time.Time, known bool)

	Marked *afterpublish.Metrics
	Logger *slog.Logger
	Grants trouble.Grants // may be nil
}

// ForDryRun returns read-only options that also accept a table with no column for marks. All rows of such a table count
// as pending. In a table that has marks, the marked rows are still left out.
func (o Options) ForDryRun() Options {
	o.ReadOnly = true
	o.Marking = slices.Clone(o.Marking)
	for i := range o.Marking {
		o.Marking[i].Policy.Action = outbox.Delete // the action that needs no column
	}

	configured := o.Settings
	o.Settings = func(table catalog.TableName, foldCase bool) Settings {
		s := configured(table, foldCase)
		s.PassesOver = false // a read-only Poller returns no row twice
		return s
	}
	return o
}

// Settings are the poll settings of one table.
type Settings struct {
	// These are column names. An empty name selects the column with the default name, if the table has it, and "none"
	// selects no column.
	AvailableAt, CreatedAt, LockedBy, LockedUntil string

	Processing string // the status of a claimed row; empty means PROCESSING
	OrderBy    string // the column that gives the order of the rows; empty for naming.InsertOrder

	Rules       []router.Rule // the rules that cover the table
	Ignores     bool          // rows that match no rule are left alone
	PassesOver  bool          // a poison policy other than halt applies, so rows may have to be marked as failed
	LookUpTypes bool          // the types of ambiguous JSON values are looked up; see rowscan.Query
}

// tables returns the tables that have an after_publish action, with their names spelled as in the binlog.
func (o *Options) tables(ctx context.Context, c *conn) ([]catalog.TableName, error) {
	names, _, err := o.listTables(ctx, c)
	return names, err
}

// listTables returns the same names as tables, and also every table that the account can see. visible is nil unless a
// rule has a pattern.
func (o *Options) listTables(ctx context.Context, c *conn) (names, visible []catalog.TableName, _ error) {
	rules := slices.Clone(o.Marking)
	if c.FoldCase {
		for i, r := range rules {
			rules[i].Table = catalog.TableName{Schema: strings.ToLower(r.Table.Schema), Name: strings.ToLower(r.Table.Name)}
		}
	}

	routes, err := router.New(o.Routes)
	if err != nil {
		return nil, nil, err
	}

	if visible, err = rules.Visible(ctx, c.Conn); err != nil {
		return nil, nil, err
	}
	names = rules.Among(visible, c.FoldCase)
	return slices.DeleteFunc(names, func(name catalog.TableName) bool {
		t := &event.Table{Schema: name.Schema, Name: name.Name, FoldCase: c.FoldCase, HasNames: true}
		return outbox.IgnoredByName(routes, t)
	}), visible, nil
}
