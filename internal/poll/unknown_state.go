package poll

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/router"
)

// This file reports rows in an unknown state, such as the status RETRY in a table where the relay expects PENDING or
// PUBLISHED. No scan lists such a row, so without a report it would stay unpublished and unnoticed.

const (
	// unknownLimit is the most rows that a report counts, and unknownValues is the most values that it lists.
	unknownLimit  = 1000
	unknownValues = 5
)

// namesOtherStatuses reports whether a rule's condition tests the status column, and only for statuses that the relay
// never uses. Claiming or marking a row cannot change the result of such a condition.
func (l *layout) namesOtherStatuses(column string, values []string) bool {
	used := []string{l.Values.Pending, l.Values.Published, l.Values.Failed, l.processing}
	if l.Status == nil || !strings.EqualFold(column, l.Status.Name) {
		return false
	}
	return !slices.ContainsFunc(values, func(v string) bool {
		return v == router.Null || !l.Holds(v) ||
			slices.ContainsFunc(used, func(status string) bool { return strings.EqualFold(status, v) })
	})
}

// ignoredStatuses returns the statuses that every rule excludes with when_not. They do not count as unknown.
func (l *layout) ignoredStatuses() (common []string) {
	if !l.settings.Ignores {
		return nil
	}
	for i, rule := range l.settings.Rules {
		var own []string
		for column, values := range rule.WhenNot {
			if l.namesOtherStatuses(column, values) {
				own = append(own, values...)
			}
		}
		if i > 0 {
			own = slices.DeleteFunc(own, func(status string) bool { return !slices.Contains(common, status) })
		}
		common = own
	}
	return common
}

// unknownSQL returns a condition for the rows that are not pending, claimed, published, failed or in an ignored status.
func (l *layout) unknownSQL() string {
	return l.Unknown(slices.Concat(l.ignoredStatuses(), l.sentStatuses, []string{l.processing})...)
}

// countUnknown counts up to unknownLimit rows in an unknown state. The keys of counts are quoted values, or NULL.
func (l *layout) countUnknown(ctx context.Context, c *conn) (counts map[string]int, total int, err error) {
	counts = map[string]int{}
	count := func(from string) error {
		rows, err := c.Rows(ctx, statementTimeout, fmt.Sprintf(
			"SELECT v, v IS NULL, COUNT(*) FROM (SELECT LEFT(%s, 40) AS v%s LIMIT %d) found GROUP BY v",
			l.StateText(), from, unknownLimit-total))
		for _, row := range rows {
			value := strconv.Quote(row[0])
			if row[1] == "1" {
				value = "NULL"
			}
			n, _ := strconv.Atoi(row[2])
			counts[value] += n
			total += n
		}
		return err
	}

	if l.index.name != "" {
		err = count(l.searchClause(l.unknownSQL()))
		return counts, total, err
	}
	err = rowscan.Search(ctx, c.Conn, l.Described, l.filtered(l.unknownSQL()), nil, func(from string) error {
		if err := count(from); err != nil || total < unknownLimit {
			return err
		}
		return rowscan.ErrStop
	})
	return counts, total, err
}

// describeUnknown returns a sentence that lists the most common unknown states, or "" if no row has one. effect says
// what follows for those rows.
func (l *layout) describeUnknown(ctx context.Context, c *conn, effect string) (string, error) {
	column := l.stateColumn()
	if column == nil {
		return "", nil
	}
	counts, total, err := l.countUnknown(ctx, c)
	if err != nil || total == 0 {
		return "", err
	}

	values := slices.SortedFunc(maps.Keys(counts), func(a, b string) int {
		return cmp.Or(cmp.Compare(counts[b], counts[a]), strings.Compare(a, b))
	})
	for i, value := range values {
		values[i] = fmt.Sprintf("%d with %s", counts[value], value)
	}
	if len(values) > unknownValues || total == unknownLimit {
		values = append(slices.Clip(values[:min(len(values), unknownValues)]), "perhaps more")
	}
	return fmt.Sprintf("some rows are neither pending nor finished by column %q, so %s: %s",
		column.Name, effect, strings.Join(values, ", ")), nil
}

// uncountedFinding is unknownFinding for binlog mode. That mode publishes a row whatever its status, so an unknown
// state affects only the backlog metrics. With a delayed delete, not even those depend on the status.
func (l *layout) uncountedFinding(ctx context.Context, c *conn) (*checks.Result, error) {
	if l.Policy.Delay > 0 {
		return nil, nil
	}
	what, err := l.describeUnknown(ctx, c, "the backlog leaves them out")
	if what == "" {
		return nil, err
	}

	remedy := "have the application write NULL"
	if l.Status != nil {
		remedy = "list the application's statuses in after_publish.values"
	}
	return l.newFinding(checks.Warning, reasonStatuses, what, remedy), nil
}

// unknownFinding warns about rows in an unknown state. It returns nil if there are none.
func (l *layout) unknownFinding(ctx context.Context, c *conn) (*checks.Result, error) {
	what, err := l.describeUnknown(ctx, c, "polling never publishes them")
	if what == "" {
		return nil, err
	}

	remedy := "set the column to NULL in the rows that must be published, and have the application write NULL"
	if l.Status != nil {
		remedy = fmt.Sprintf("list the application's statuses in after_publish.values and poll.processing, "+
			"or set the rows that must be published to %q; if a status means that a row must never be published, "+
			`add "when_not: {%s: [THAT_STATUS]}" and "otherwise: ignore" to each rule of the table`,
			l.Values.Pending, l.Status.Name)
	}
	return l.newFinding(checks.Warning, reasonStatuses, what, remedy), nil
}
