package poll

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/mysqlconn"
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

func (f *Finding) String() string {
	return fmt.Sprintf("table %s: %s; %s", f.Table, f.Detail, f.Remedy)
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
	if doubt := o.Primary.Doubt(ctx, c.Session); doubt != "" {
		findings = append(findings, Finding{Topic: "primary", Severity: Warning, Detail: doubt})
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
			found, err = t.layout.review(ctx, &o, c)
		}
		if err != nil {
			findings = append(findings,
				Finding{Table: name, Topic: "table", Severity: Failed, Detail: err.Error(), Remedy: remedyFor(err)})
			continue
		}
		findings = append(findings, found...)
		for _, doubt := range t.binding.Doubts() {
			f := Finding{Table: name, Topic: "rules of", Severity: Warning, Detail: doubt.String()}
			if doubt.Certain {
				f.Severity = Failed
			}
			findings = append(findings, f)
		}
	}
	return c.Login.At() + " (" + c.GetServerVersion() + ")", findings, nil
}

// remedyFor returns what to do about a table that cannot be polled, or "" if only the error can say.
func remedyFor(err error) string {
	switch {
	case errors.As(err, new(*router.ColumnError)):
		return "correct the rule, or let outbox-relay init write one for these columns"
	case mysqlconn.TableMissing(err):
		return "correct the name in the configuration, or create the table"
	case mysqlconn.Denied(err):
		return "correct the name in the configuration, or run the statements that outbox-relay config grants prints"
	}
	return ""
}

// review describes how a table that can be polled will be.
func (l *layout) review(ctx context.Context, o *Options, c *conn) (findings []Finding, err error) {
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
	r, err := l.findRival(ctx, o, c)
	if err != nil {
		return nil, err
	}
	if detail, remedy := r.describe(); r.splits() {
		add(Failed, "pollers", detail, remedy)
	} else if detail != "" {
		add(Warning, "pollers", detail, remedy)
	}
	if f := l.defaultFinding(); f != nil {
		findings = append(findings, *f)
	}
	more, err := collect(ctx, c, l.unknownFinding, l.failedFinding, l.zoneFinding, l.orderFinding)
	return append(findings, more...), err
}

// collect returns the findings of several reviews.
func collect(
	ctx context.Context, c *conn, reviews ...func(context.Context, *conn) (*Finding, error),
) (findings []Finding, _ error) {
	for _, review := range reviews {
		f, err := review(ctx, c)
		if err != nil {
			return findings, err
		}
		if f != nil {
			findings = append(findings, *f)
		}
	}
	return findings, nil
}

// CheckBacklog returns the warnings that matter in binlog mode too: missing indexes, unknown and failed rows, and the
// time zone. It leaves errors to the check of marking.
func CheckBacklog(ctx context.Context, o Options) (findings []Finding) {
	_ = o.eachLayout(ctx, func(c *conn, l *layout) error {
		reviews := []func(context.Context, *conn) (*Finding, error){l.zoneFinding}
		l.index = l.backlogIndex()
		if l.index.name != "" {
			reviews = append(reviews, l.unknownFinding, l.failedFinding)
		} else {
			f := l.indexWarning()
			f.Detail = "no index leads to its pending rows in order, so there are no backlog metrics"
			findings = append(findings, *f)
		}
		more, _ := collect(ctx, c, reviews...)
		findings = append(findings, slices.DeleteFunc(more, func(f Finding) bool { return f.Severity == OK })...)
		return nil
	})
	return findings
}

// CheckSwitch returns an error if a table has rows in an unknown state, which neither mode would publish after a
// switch. It logs failed rows, and doubts about the time zone and the order. It leaves tables that cannot be polled to
// the switch.
func CheckSwitch(ctx context.Context, o Options) error {
	return o.eachLayout(ctx, func(c *conn, l *layout) error {
		if l.checkPollable() != nil {
			return nil
		}
		findings, err := collect(ctx, c, l.unknownFinding, l.failedFinding, l.zoneFinding, l.orderFinding)
		for _, f := range findings {
			switch {
			case f.Topic == topicStatuses:
				return errors.New(f.String())
			case f.Topic == topicFailed:
				o.Logger.Warn("a table has failed rows", "reason", f.String())
			case f.Severity != OK:
				o.Logger.Warn("a table may not be polled as intended", "reason", f.String())
			}
		}
		return err
	})
}

// eachLayout visits the tables that can be described, until visit returns an error.
func (o *Options) eachLayout(ctx context.Context, visit func(*conn, *layout) error) error {
	c, err := o.connectReader(ctx)
	if err != nil {
		return err
	}
	defer c.close()
	names, err := o.tables(ctx, c)
	for _, name := range names {
		if l, failed := o.describe(ctx, c, name); failed == nil {
			if err := visit(c, l); err != nil {
				return err
			}
		}
	}
	return err
}
