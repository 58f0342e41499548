package pendingrows

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/trouble"
	"outbox-relay/router"
)

// Options describe the tables of a relay and how to reach them.
type Options struct {
	// Name is the relay's. Its leader takes over the claims of its predecessors without waiting for them to expire.
	Name     string
	Cluster  string // names the Kafka cluster, to tell pollers with different destinations apart
	Primary  primary.Finder
	Routes   router.Options
	Marking  outbox.Rules
	Settings func(table binlog.TableName, foldCase bool) Settings

	Interval time.Duration // between polls of an idle table
	Lease    time.Duration
	RowLimit int64 // bytes
	Memory   int64 // bytes for remembering rows that are held back
	ReadOnly bool  // neither claim nor mark: for runs that only print

	// SkipsSent leaves out the rows with an outbox.SentMark. It is only for binlog mode: a poller would publish them.
	SkipsSent bool

	// Overdue replaces the pending rows in the backlog of a table with a delay, where most of them are delivered. It
	// returns those that stay although they are due, and when the first was written. It may be nil.
	Overdue func(binlog.TableName) (rows int64, oldest time.Time, known bool)

	Marked *afterpublish.Metrics
	Logger *slog.Logger
	Grants trouble.Grants // may be nil
}

// ForDryRun returns read-only options that also take a table which cannot record an outcome. All its rows are pending.
// Where a table has marks, they still count.
func (o Options) ForDryRun() Options {
	o.ReadOnly = true
	o.Marking = slices.Clone(o.Marking)
	for i := range o.Marking {
		o.Marking[i].Policy.Action = outbox.Delete // the action that needs no column
	}

	configured := o.Settings
	o.Settings = func(table binlog.TableName, foldCase bool) Settings {
		s := configured(table, foldCase)
		s.PassesOver = false // a read-only Poller returns no row twice
		return s
	}
	return o
}

// Settings are those of one table. An empty column name means the usual one if the table has it, and "none" no column.
type Settings struct {
	AvailableAt, CreatedAt, LockedBy, LockedUntil string

	Processing string // the status of a claimed row; empty means PROCESSING
	OrderBy    string // empty for the primary key

	Rules       []router.Rule // those that cover the table
	Ignores     bool          // rows that match no rule are left alone
	PassesOver  bool          // a poison policy other than halt applies
	LookUpTypes bool          // of JSON values; see rowscan.Query
}

// tables returns each table that has an action, spelled as in the binlog.
func (o *Options) tables(ctx context.Context, c *conn) ([]binlog.TableName, error) {
	names, _, err := o.listTables(ctx, c)
	return names, err
}

// listTables is tables, and also returns all that the account can see. Those are nil unless a rule has a pattern.
func (o *Options) listTables(ctx context.Context, c *conn) (names, visible []binlog.TableName, _ error) {
	rules := slices.Clone(o.Marking)
	if c.FoldCase {
		for i, r := range rules {
			rules[i].Table = binlog.TableName{Schema: strings.ToLower(r.Table.Schema), Name: strings.ToLower(r.Table.Name)}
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
	return slices.DeleteFunc(names, func(name binlog.TableName) bool {
		return ignoredByName(routes, &event.Table{Schema: name.Schema, Name: name.Name, FoldCase: c.FoldCase, HasNames: true})
	}), visible, nil
}

// ignoredByName reports whether the rules ignore the rows of a table without looking at a column. t has none.
func ignoredByName(routes *router.Router, t *event.Table) bool {
	b, err := routes.Bind(t)
	if err != nil {
		return false
	}
	outcome, _ := routes.Route(b, nil, router.Meta{}, 0, &router.Record{})
	return outcome == router.Ignored
}
