package poll

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/naming"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
)

// layout describes one definition of a table: its columns, its index, and how to build its statements. A migration
// leads to a new layout. A layout must not change once a row has been claimed with it, because the writer's goroutine
// then reads it too.
type layout struct {
	*afterpublish.Table

	settings   Settings
	definition string        // the result of the function definition, to detect a migration
	byID       *rowscan.Plan // reads rows by primary key
	ordered    *rowscan.Plan // reads rows in the order of polling; the same as byID if that is the primary key

	availableAt, createdAt, lockedBy, lockedUntil *event.Column // nil if the table has no such column
	misfit                                        error         // why the settings do not fit the columns, or nil
	witness                                       *event.Column // see zoneWitness

	processing string // the status of a claimed row; empty if the table has none
	filter     filter
	index      index
	irrelevant []string // the columns that checksumSQL leaves out

	startsWithSentRow bool // see leaveOutSent

	sentStatuses []string // see learnSentStatuses
}

// errAltered means that a layout is out of date.
var errAltered = errors.New("the table was altered")

// describe reads the layout of a table. It also succeeds for a table that cannot be polled, whose backlog binlog mode
// may still measure; see checkPollable.
func (o *Options) describe(ctx context.Context, c *conn, name catalog.TableName) (_ *layout, err error) {
	l := &layout{settings: o.Settings(name, c.FoldCase)}
	// The definition is read first, so that checkUnaltered notices a migration between the following statements.
	if l.definition, err = definition(ctx, c, name); err != nil {
		return nil, err
	}
	if l.Table, err = afterpublish.Describe(ctx, o.Marking, c.Conn, name, c.FoldCase); err != nil {
		return nil, err
	}
	if l.byID, err = rowscan.PlanOf(l.Described, ""); err != nil {
		return nil, err
	}

	l.ordered = l.byID
	if column := cmp.Or(l.settings.OrderBy, naming.InsertOrder(l.Described, l.settings.CreatedAt)); column != "" {
		l.ordered, err = rowscan.PlanOf(l.Described, column)
		if errors.As(err, new(rowscan.OrderError)) {
			return nil, fmt.Errorf("it %w; correct poll.order_by", err)
		}
		if err != nil {
			return nil, err
		}
	}

	l.byID.Layout().FoldCase = c.FoldCase
	l.findColumns()
	l.witness = l.zoneWitness()
	l.filter = newFilter(l.settings, l.byID.Layout().Columns)
	l.index = l.findIndex()
	if err := o.leaveOutSent(ctx, c, l); err != nil {
		return nil, err
	}
	return l, nil
}

// autoIncrementOption matches the part of SHOW CREATE TABLE that changes with every INSERT.
var autoIncrementOption = regexp.MustCompile(` AUTO_INCREMENT=\d+`)

// definition returns a text that changes whenever the table is altered.
func definition(ctx context.Context, c *conn, name catalog.TableName) (string, error) {
	rows, err := c.Rows(ctx, statementTimeout, "SHOW CREATE TABLE "+sqlname.QuoteTable(name))
	if mysqlconn.TableDenied(err) { // for a view, the server asks for SHOW VIEW, but granting that would not help
		err = cmp.Or(catalog.RejectView(ctx, c.Conn, statementTimeout, name), err)
	}
	if err != nil {
		return "", err
	}
	return autoIncrementOption.ReplaceAllString(rows[0][1], ""), nil
}

// checkUnaltered returns errAltered if the table no longer has this layout.
func (l *layout) checkUnaltered(ctx context.Context, c *conn) error {
	now, err := definition(ctx, c, l.Name)
	if err == nil && now != l.definition {
		return errAltered
	}
	return err
}

// settingNone, as the name of a column or as a status, means that the table has no such column or status.
const settingNone = "none"

// findColumns finds the columns and the status that only polling uses. It records the first mismatch in l.misfit.
func (l *layout) findColumns() {
	s, columns := &l.settings, l.byID.Layout().Columns
	// key is the name of the setting, and also the column's default name. name is the configured name, if any.
	find := func(key, name, kind string, fits func(*event.Column) bool) *event.Column {
		switch c := findColumn(columns, cmp.Or(name, key)); {
		case name == settingNone, name == "" && c == nil:
		case c == nil:
			l.misfit = cmp.Or(l.misfit, outbox.Misfit(fmt.Sprintf("there is no column %q", name), "correct poll."+key))
		case fits(c):
			return c
		case name != "" || key != "created_at": // created_at only serves metrics, so an unfit default is ignored
			l.misfit = cmp.Or(l.misfit, outbox.Misfit(fmt.Sprintf("column %q must be %s", c.Name, kind),
				"set poll."+key+" to another column or to none"))
		}
		return nil
	}

	const instant = "DATETIME, TIMESTAMP or INT of Unix seconds"
	l.availableAt = find("available_at", s.AvailableAt, "a "+instant, isInstant)
	l.createdAt = find("created_at", s.CreatedAt, "a "+instant, isInstant)
	l.lockedUntil = find("locked_until", s.LockedUntil, "a nullable "+instant,
		func(c *event.Column) bool { return c.Nullable && isInstant(c) })
	l.lockedBy = find("locked_by", s.LockedBy, fmt.Sprintf("a nullable text of %d or more characters", tokenLength),
		func(c *event.Column) bool { return c.Nullable && outbox.TextCapacity(c) >= tokenLength })

	status := cmp.Or(s.Processing, "PROCESSING")
	taken := slices.ContainsFunc([]string{l.Values.Pending, l.Values.Published, l.Values.Failed},
		func(other string) bool { return strings.EqualFold(other, status) })
	switch {
	case status == settingNone:
	case l.Holds(status) && !taken:
		l.processing = status
	case s.Processing != "":
		l.misfit = cmp.Or(l.misfit,
			outbox.Misfit(fmt.Sprintf("%q is not an unused value of a status column", status), "correct poll.processing"))
	}
}

// checkPollable returns an error if polling would miss rows of the table, or could not mark them.
func (l *layout) checkPollable() error {
	if l.misfit != nil {
		return l.misfit
	}
	if l.settings.PassesOver && !l.RecordsFailure() {
		return outbox.Misfit("no column can record a failure, so a poison row would be polled forever",
			"set poison.policy to halt, or add a last_error column or a FAILED status")
	}
	if !strings.Contains(l.definition, "ENGINE=InnoDB") {
		return outbox.Misfit("polling needs transactions and row locks", "use an InnoDB table")
	}

	// A claim writes the status and the lease. A rule that tests those columns could match a row before its claim, but not
	// after a crash has left the row claimed.
	for _, rule := range l.settings.Rules {
		tested := slices.Collect(maps.Keys(rule.When))
		for name, values := range rule.WhenNot {
			if !l.namesOtherStatuses(name, values) {
				tested = append(tested, name)
			}
		}
		for _, name := range tested {
			written := func(c *event.Column) bool { return c != nil && strings.EqualFold(c.Name, name) }
			if slices.ContainsFunc([]*event.Column{l.Status, l.lockedBy, l.lockedUntil}, written) {
				return outbox.Misfit(fmt.Sprintf("a rule tests column %q, which polling changes", name),
					"remove that condition")
			}
		}
	}
	return l.checkDefaults()
}

// checkDefaults returns an error if the columns' defaults would keep new rows from being pending.
func (l *layout) checkDefaults() error {
	if err := l.CheckNewRows(); err != nil {
		return err
	}

	failed, initial := l.Status, l.Default(l.Status)
	looksFailed := initial != "" && strings.EqualFold(initial, l.Values.Failed)
	if l.Values.Failed == "" {
		failed, looksFailed = l.LastError, l.Default(l.LastError) != ""
	}

	switch {
	case looksFailed:
		return outbox.Misfit(
			fmt.Sprintf("the DEFAULT of column %q makes new rows look failed, so they would never be polled", failed.Name),
			"remove that DEFAULT, or correct after_publish.columns or after_publish.values")
	case l.Status == nil, l.Policy.Values.Pending != "": // an explicitly configured pending status need not be the default
	case !l.Holds(l.Values.Pending), initial != "" && !l.isPending(initial):
		return outbox.Misfit(fmt.Sprintf("new rows do not get %q in column %q, so they would never be polled",
			l.Values.Pending, l.Status.Name), "set after_publish.values.pending")
	}
	return nil
}

// isPending reports whether a status equals the pending status under the status column's collation.
func (l *layout) isPending(status string) bool {
	if status == l.Values.Pending {
		return true
	}
	collation := l.Described.Column(l.Status.Name).CollationName
	return strings.HasSuffix(collation, "_ci") && strings.EqualFold(status, l.Values.Pending)
}

func findColumn(columns []event.Column, name string) *event.Column {
	if i := outbox.ColumnIndex(columns, name); i >= 0 {
		return &columns[i]
	}
	return nil
}

// isInstant reports whether a column can hold a point in time. BIGINT is not accepted, because its unit is unknown.
func isInstant(c *event.Column) bool {
	return c.Type == event.ColumnDatetime || c.Type == event.ColumnTimestamp || c.Type == event.ColumnLong
}

func quoted(c *event.Column) string { return sqlname.Quote(c.Name) }

// leaveOutSent keeps the rows that a previous publisher has marked as sent from looking pending. It matters in binlog
// mode, for a table that has action: delete and no status column.
//
// It applies only while the table's first row has such a mark. No index is known to skip those rows, so the table is
// then searched in chunks, and its backlog is not measured.
func (o *Options) leaveOutSent(ctx context.Context, c *conn, l *layout) error {
	if o.SkipsSent {
		l.learnSentStatuses()
	}
	if !o.SkipsSent || l.Status != nil || l.Policy.Action != outbox.Delete || l.Policy.Delay > 0 {
		return nil
	}
	sent := outbox.FindSentMark(l.Policy, l.Described)
	if sent == nil || sent.Condition() == l.Published() {
		return nil
	}

	first, err := c.Rows(ctx, statementTimeout, fmt.Sprintf("SELECT (%s) IS TRUE FROM %s ORDER BY %s LIMIT 1",
		sent.Condition(), l.viaPrimaryKey(), outbox.List(l.Key, outbox.Quoted)))
	if len(first) > 0 && first[0][0] == "1" {
		l.filter.condition = l.filtered("(" + sent.Condition() + ") IS NOT TRUE")
		l.startsWithSentRow, l.index = true, index{}
	}
	return err
}

// learnSentStatuses keeps a previous publisher's status for sent rows from being reported as an unknown state, in a
// table with action: delete.
func (l *layout) learnSentStatuses() {
	if l.Status == nil || l.Policy.Action != outbox.Delete {
		return
	}

	if sent := outbox.FindSentMark(l.Policy, l.Described); sent != nil && sent.Column.Name == l.Status.Name {
		l.sentStatuses = sent.Values
	}
}
