package pendingrows

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
)

// layout is a table as it is defined now. It is immutable once a row has been claimed with it.
type layout struct {
	*afterpublish.Table

	settings   Settings
	definition string
	byID       *rowscan.Plan
	ordered    *rowscan.Plan

	availableAt, createdAt, lockedBy, lockedUntil *event.Column // nil if absent
	misfit                                        error         // the first of them that is missing or unusable

	processing string // the status of a claimed row; empty if the table has none
	filter     filter
	index      index
	irrelevant []string // the columns that checksum leaves out

	startsWithSentRow bool // see leaveOutSent

	sentStatuses []string // see learnSentStatuses
}

// errAltered means that a layout is out of date.
var errAltered = errors.New("the table was altered")

func (o *Options) describe(ctx context.Context, c *conn, name binlog.TableName) (_ *layout, err error) {
	l := &layout{settings: o.Settings(name, c.FoldCase)}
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
	if l.settings.OrderBy != "" {
		l.ordered, err = rowscan.PlanOf(l.Described, l.settings.OrderBy)
		if errors.As(err, new(rowscan.OrderError)) {
			return nil, fmt.Errorf("it %w; correct poll.order_by", err)
		}
		if err != nil {
			return nil, err
		}
	}
	l.byID.Layout().FoldCase = c.FoldCase
	l.findColumns()
	l.filter = newFilter(l.settings, l.byID.Layout().Columns)
	l.index = l.findIndex()
	if err := o.leaveOutSent(ctx, c, l); err != nil {
		return nil, err
	}
	return l, nil
}

var autoIncrementOption = regexp.MustCompile(` AUTO_INCREMENT=\d+`)

// definition returns a text that changes when the table is altered.
func definition(ctx context.Context, c *conn, name binlog.TableName) (string, error) {
	rows, err := c.Rows(ctx, statementTimeout, "SHOW CREATE TABLE "+sqlname.QuoteTable(name))
	if mysqlconn.TableDenied(err) { // for a view, the statement needs SHOW VIEW, but granting that would not help
		err = cmp.Or(catalog.RejectView(ctx, c.Conn, statementTimeout, name), err)
	}
	if err != nil {
		return "", err
	}
	return autoIncrementOption.ReplaceAllString(rows[0][1], ""), nil
}

// checkUnaltered returns errAltered if the layout is out of date.
func (l *layout) checkUnaltered(ctx context.Context, c *conn) error {
	now, err := definition(ctx, c, l.Name)
	if err == nil && now != l.definition {
		return errAltered
	}
	return err
}

// unused, as the name of a column or as a status, says that there is none.
const settingNone = "none"

func (l *layout) findColumns() {
	s, columns := &l.settings, l.byID.Layout().Columns
	find := func(key, name, kind string, fits func(*event.Column) bool) *event.Column {
		switch c := findColumn(columns, cmp.Or(name, key)); {
		case name == settingNone, name == "" && c == nil:
		case c == nil:
			l.misfit = cmp.Or(l.misfit, outbox.Misfit(fmt.Sprintf("there is no column %q", name), "correct poll."+key))
		case fits(c):
			return c
		case name != "" || key != "created_at": // that one only serves metrics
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

// checkPollable returns why polling would miss rows, or could not mark them.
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

// checkDefaults returns why new rows would not be pending.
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
	case l.Status == nil, l.Policy.Values.Pending != "":
	case !l.Holds(l.Values.Pending), initial != "" && !l.isPending(initial):
		return outbox.Misfit(fmt.Sprintf("new rows do not get %q in column %q, so they would never be polled",
			l.Values.Pending, l.Status.Name), "set after_publish.values.pending")
	}
	return nil
}

// isPending reports whether the status column's collation takes a value for the pending one.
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

// isInstant leaves out BIGINT, whose unit is unknown.
func isInstant(c *event.Column) bool {
	return c.Type == event.ColumnDatetime || c.Type == event.ColumnTimestamp || c.Type == event.ColumnLong
}

func quoted(c *event.Column) string { return sqlname.Quote(c.Name) }

// leaveOutSent keeps an earlier sender's rows from looking pending under action: delete in binlog mode, while the table
// begins with one. No index is known to skip them, so the table is then searched in chunks, and is not measured.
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
		l.startsWithSentRow, l.index.name = true, ""
	}
	return err
}

// learnSentStatuses keeps an earlier sender's word for "sent" from being an unknown state under action: delete.
func (l *layout) learnSentStatuses() {
	if l.Status == nil || l.Policy.Action != outbox.Delete {
		return
	}

	if sent := outbox.FindSentMark(l.Policy, l.Described); sent != nil && sent.Column.Name == l.Status.Name {
		l.sentStatuses = sent.Values
	}
}
