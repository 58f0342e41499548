package poll

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/router"
)

// Severity grades a Finding, in the words of the check command.
type Severity string

// The severities.
const (
	OK      Severity = "ok"
	Warning Severity = "warning"
	Failed  Severity = "failed"
)

// Finding is one result of a check.
type Finding struct {
	Table                   binlog.TableName
	Topic                   string
	Severity                Severity
	Detail, Remedy, Command string
}

// Check reports, without changing a row, whether and how each table can be polled, and on which server.
func Check(ctx context.Context, o Options) (server string, findings []Finding, err error) {
	rules, err := router.New(o.Routes)
	if err != nil {
		return "", nil, err
	}
	c, err := o.connectReader(ctx)
	if err != nil {
		return "", nil, err
	}
	defer c.close()
	names, err := o.tables(ctx, c)
	if err != nil {
		return "", nil, err
	}
	for _, rule := range o.Marking {
		matches := func(t binlog.TableName) bool { return rule.Table.Matches([]byte(t.Schema), []byte(t.Name), c.FoldCase) }
		if !slices.ContainsFunc(names, matches) {
			findings = append(findings, Finding{
				Table: rule.Table, Topic: "tables", Severity: Warning,
				Detail: "no table matches", Remedy: "check the pattern and the user's privileges",
			})
		}
	}
	for _, name := range names {
		t := newTable(name)
		var found []Finding
		err := t.open(ctx, &o, c, rules)
		if err == nil {
			found, err = t.layout.review(ctx, c)
		}
		if err != nil {
			found = []Finding{{Table: name, Topic: "table", Severity: Failed, Detail: err.Error()}}
		}
		findings = append(findings, found...)
	}
	return c.Login.At() + " (" + c.GetServerVersion() + ")", findings, nil
}

// review describes how a table that can be polled will be.
func (l *layout) review(ctx context.Context, c *conn) (findings []Finding, err error) {
	add := func(severity Severity, topic, detail, remedy string) {
		findings = append(findings, Finding{Table: l.Name, Topic: topic, Severity: severity, Detail: detail, Remedy: remedy})
	}
	order, claims := strings.Join(l.ordered.KeyNames(), ", "), "without lease columns, so no other worker may poll it"
	if l.leases() {
		claims = "with leases in " + l.lockedBy.Name + " and " + l.lockedUntil.Name
	}
	add(OK, "table", "its columns fit the rules; polled in the order of "+order+", "+claims, "")
	if f := l.indexWarning(); f != nil {
		findings = append(findings, *f)
	} else if n, err := l.count(ctx, c, "TRUE", l.isUnpublished()); err != nil {
		return nil, err
	} else if n < countLimit {
		add(OK, "backlog", fmt.Sprintf("%d pending rows will be published", n), "")
	} else {
		add(Warning, "backlog", fmt.Sprintf("%d or more pending rows will be published", n),
			"if they were published before, mark them first")
	}
	if column := l.availableAt; column != nil {
		now, err := c.Query(ctx, statementTimeout, "SELECT "+l.now(column, 0))
		if err != nil {
			return nil, err
		}
		now, _, _ = strings.Cut(now, ".")
		add(OK, "delay", fmt.Sprintf("rows wait until %s; the time in that column is now %s", column.Name, now), "")
	}
	ordered, err := l.byID.AutoIncrement(ctx, c.Conn)
	if !ordered && l.settings.OrderBy == "" {
		add(Warning, "order", order+" is not AUTO_INCREMENT, so its order may not be the one in which rows were written",
			"set poll.order_by to a column that follows the inserts")
	}
	return findings, err
}

// CheckBacklog returns the indexes that the backlog metrics lack. It leaves errors to the check of marking.
func CheckBacklog(ctx context.Context, o Options) (findings []Finding) {
	c, err := o.connect(ctx)
	if err != nil {
		return nil
	}
	defer c.close()
	names, _ := o.tables(ctx, c)
	for _, name := range names {
		if l, err := o.describe(ctx, c, name); err == nil && l.index.name == "" {
			f := l.indexWarning()
			f.Detail = "no index leads to its pending rows in order, so there are no backlog metrics"
			findings = append(findings, *f)
		}
	}
	return findings
}
