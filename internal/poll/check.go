package poll

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// This file has the checks that commands run before or beside a relay. Polling a table that is not set up as the relay
// assumes can skip or reorder rows without any error, so the checks report how each table would be read. Most of the
// single findings are in check_findings.go and unknown_state.go.

// newFinding returns the result of one check of the table. remedy may be empty.
func (l *layout) newFinding(state checks.State, name, what, remedy string) *checks.Result {
	return new(checks.New(state, name, l.Name.String(), what, problem.Hint(remedy)...))
}

// tableWarning converts a finding to a problem that names its table, for the status and the log.
func tableWarning(r *checks.Result) problem.Problem {
	p := r.Problem
	p.Code, p.What = problem.SourceWarning, "table "+r.Subject+": "+r.What
	return p
}

// Check reports whether and how each table can be polled, and on which server. It changes no row.
func Check(ctx context.Context, o Options) (server string, findings []checks.Result, err error) {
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
		findings = append(findings, checks.New(checks.Warning, "primary", "", doubt))
	}
	for _, rule := range o.Marking {
		matches := func(t catalog.TableName) bool {
			return rule.Table.Matches([]byte(t.Schema), []byte(t.Name), c.FoldCase)
		}
		if !slices.ContainsFunc(names, matches) {
			findings = append(findings, checks.New(checks.Warning, checks.Tables, rule.Table.String(), "no table matches",
				problem.Do("check the pattern and the user's privileges")))
		}
	}

	for _, name := range names {
		t := newTable(name)
		var found []checks.Result
		err := t.open(ctx, &o, c, rules)
		if err == nil {
			found, err = t.layout.checkPolling(ctx, &o, c)
		}
		if err != nil {
			findings = append(findings, unpollable(name, err))
			continue
		}
		findings = append(findings, found...)
		for _, doubt := range t.binding.Doubts() {
			f := checks.New(checks.Warning, "rules of", name.String(), doubt.String())
			if doubt.Certain {
				f.State, f.Tolerated = checks.Failed, true // a running relay only logs a warning
			}
			findings = append(findings, f)
		}
	}
	return c.Login.At() + " (" + c.GetServerVersion() + ")", findings, nil
}

// unpollable returns the finding for a table that cannot be polled. It adds steps if err has none.
func unpollable(name catalog.TableName, err error) checks.Result {
	r := checks.Failure(checks.Table, name.String(), err)
	switch {
	case len(r.Steps) > 0:
	case errors.As(err, new(*router.ColumnError)):
		r.Steps = problem.Steps{checks.InitStep(name.String())}.After("correct the rule, or ")
	case mysqlconn.TableMissing(err):
		r.Steps = problem.Hint("correct the name in the configuration file or on the command line, or create the table")
	case mysqlconn.Denied(err):
		r.Steps = problem.Steps{problem.Do("check the table's name"), problem.GrantsStep()}
	}
	return r
}

// checkPolling returns the findings for a table that can be polled: how it will be polled, and what may go wrong.
func (l *layout) checkPolling(ctx context.Context, o *Options, c *conn) (findings []checks.Result, err error) {
	add := func(state checks.State, name, what, remedy string) {
		findings = append(findings, *l.newFinding(state, name, what, remedy))
	}

	order, claims := strings.Join(l.ordered.KeyNames(), ", "), "without lease columns, so no other worker may poll it"
	if l.hasLeases() {
		claims = "with leases in " + l.lockedBy.Name + " and " + l.lockedUntil.Name
	}
	add(checks.OK, checks.Table, "its columns fit the rules; polled in the order of "+order+", "+claims, "")

	if f := l.indexWarning(); f != nil {
		findings = append(findings, *f)
	} else if n, err := l.count(ctx, c, "TRUE", l.unpublishedSQL()); err != nil {
		return nil, err
	} else if n < countLimit {
		add(checks.OK, "backlog", fmt.Sprintf("%s will be published", quote.Count(n, "pending row")), "")
	} else {
		add(checks.Warning, "backlog", fmt.Sprintf("%d or more pending rows will be published", n),
			"if these rows were published before, mark them as published first")
	}

	if column := l.availableAt; column != nil {
		now, err := c.Query(ctx, statementTimeout, "SELECT "+l.nowSQL(column, 0))
		if err != nil {
			return nil, err
		}
		now, _, _ = strings.Cut(now, ".")
		add(checks.OK, "delay", fmt.Sprintf("rows wait until %s; the time in that column is now %s", column.Name, now), "")
	}

	r, err := l.findRival(ctx, o, c)
	if err != nil {
		return nil, err
	}
	shared, err := l.isShared(ctx, c)
	if err != nil {
		return nil, err
	}
	switch detail, remedy := r.describe(); {
	case r.splitsRows():
		add(checks.Failed, checks.Pollers, detail, remedy)
	case detail != "":
		add(checks.Warning, checks.Pollers, detail, remedy)
	case shared:
		add(checks.Warning, checks.Pollers, "two relays with different names poll its rows "+sharingRisk, sharingRemedy)
	}

	if f := l.defaultFinding(); f != nil {
		findings = append(findings, *f)
	}
	more, err := collect(ctx, c, l.unknownFinding, l.failedFinding, l.zoneFinding, l.orderFinding)
	return slices.Concat(findings, l.cascadeFindings(), more), err
}

// review is one check of a table. It returns nil if it has nothing to report.
type review func(context.Context, *conn) (*checks.Result, error)

// collect runs reviews until one fails, and returns their findings.
func collect(ctx context.Context, c *conn, reviews ...review) (findings []checks.Result, _ error) {
	for _, run := range reviews {
		f, err := run(ctx, c)
		if err != nil {
			return findings, err
		}
		if f != nil {
			findings = append(findings, *f)
		}
	}
	return findings, nil
}

// CheckBacklog returns the warnings that also matter in binlog mode: those about a missing index, rows in an unknown
// state, failed rows and the time zone. Errors are ignored, because the check of marking reports them.
func CheckBacklog(ctx context.Context, o Options) (findings []checks.Result) {
	_ = o.eachLayout(ctx, func(c *conn, l *layout) error {
		reviews := []review{l.zoneFinding}
		l.index = l.backlogIndex()
		l.learnSentStatuses()
		if l.index.name != "" {
			reviews = append(reviews, l.uncountedFinding, l.failedFinding)
		} else if l.Policy.Delay == 0 {
			f := l.indexWarning()
			f.What = "no index returns its pending rows in order, so there are no backlog metrics"
			findings = append(findings, *f)
		}

		more, _ := collect(ctx, c, reviews...)
		passed := func(f checks.Result) bool { return f.State == checks.OK }
		findings = append(findings, slices.DeleteFunc(more, passed)...)
		return nil
	})
	return findings
}

// CheckSwitch returns an error if a table has rows in an unknown state, which neither mode would publish after a switch
// of mode. It only logs failed rows, and doubts about the time zone or the order. It skips the tables that cannot be
// polled, because the switch itself reports those.
func CheckSwitch(ctx context.Context, o Options) error {
	return o.eachLayout(ctx, func(c *conn, l *layout) error {
		if l.checkPollable() != nil {
			return nil
		}
		findings, err := collect(ctx, c, l.unknownFinding, l.failedFinding, l.zoneFinding, l.orderFinding)
		for _, f := range findings {
			switch {
			case f.Reason == reasonStatuses:
				return errors.New(tableWarning(&f).Line())
			case f.Reason == reasonFailed:
				o.Logger.Warn("a table has failed rows", "reason", tableWarning(&f).Line())
			case f.State != checks.OK:
				o.Logger.Warn("a table may not be polled as intended", "reason", tableWarning(&f).Line())
			}
		}
		return err
	})
}

// eachLayout opens a connection and calls visit for each table, until visit returns an error. It skips the tables that
// cannot be described.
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
