package poll

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

const (
	// unknownLimit is how many rows a report of unknown rows reads, and unknownValues how many values it names.
	unknownLimit  = 1000
	unknownValues = 5
)

// unknownFinding describes the rows that are neither pending, claimed, published nor failed. It is nil without any.
func (l *layout) unknownFinding(ctx context.Context, c *conn) (*Finding, error) {
	column := l.stateColumn()
	if column == nil {
		return nil, nil
	}
	rows, err := c.Rows(ctx, statementTimeout, fmt.Sprintf(
		"SELECT v, v IS NULL, COUNT(*) FROM (SELECT LEFT(%s, 40) AS v%s LIMIT %d) found GROUP BY v ORDER BY 3 DESC, v",
		l.StateText(), l.search(l.Unknown(l.processing)), unknownLimit))
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	var values []string
	total := 0
	for _, row := range rows {
		value, n := fmt.Sprintf("%q", row[0]), 0
		if _, _ = fmt.Sscan(row[2], &n); row[1] == "1" {
			value = "NULL"
		}
		values, total = append(values, fmt.Sprintf("%d with %s", n, value)), total+n
	}
	if len(values) > unknownValues || total == unknownLimit {
		values = append(slices.Clip(values[:min(len(values), unknownValues)]), "perhaps more")
	}
	f := &Finding{
		Table: l.Name, Topic: topicStatuses, Severity: Warning,
		Detail: fmt.Sprintf("some rows are neither pending nor finished by column %q, so polling never publishes them: %s",
			column.Name, strings.Join(values, ", ")),
		Remedy: "set it to NULL in the rows that must be sent, and have the application write NULL",
	}
	if l.Status != nil {
		f.Remedy = fmt.Sprintf("name the application's statuses in after_publish.values and poll.processing, "+
			"or set the rows that must be sent to %q and the others to the failed or the published status", l.Values.Pending)
	}
	return f, nil
}
