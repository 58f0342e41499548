package preflight

import (
	"context"
	"strings"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/router"
)

// hiddenPattern adds an item, and returns true, if the server would hide tables of a pattern from the user. Grants on
// single tables are valid, so it fails only if the user sees none. Otherwise it warns, because nothing can report a
// table that the server hides later.
func (q *source) hiddenPattern(id checks.ID, name router.TableName, visible int) bool {
	t := servercheck.Table(name)
	if !servercheck.PatternDenied(q.query, t) {
		return false
	}
	state, detail := Failed, "the user lacks SELECT on the tables that match, so the server hides them"
	switch {
	case visible > 0:
		state, detail = Warning, "the user's privileges do not cover new tables that match"
		if q.plan.Polling != nil {
			detail += ", so their rows would stay pending without any warning"
		}
	case q.plan.Polling == nil && q.server.RowMetadata == "FULL": // the binlog has all that publishing needs
		state = Warning
	}
	if _, similar, _ := q.report.CheckTable(q.query, t); len(similar) > 0 { // the pattern may be misspelled instead
		detail += " (similar names: " + strings.Join(similar, ", ") + ")"
	}
	if q.report.IgnoresPatternGrant(t) {
		remedy, statements := q.report.GrantWithoutPattern()
		q.addFor(id, state, "%s; %s", detail, servercheck.PartialRevokes).with(Tolerated).do(remedy, statements...)
		return true
	}
	item := q.addFor(id, state, "%s", detail).with(Tolerated)
	item.advise(problem.Run(problem.Fix, "grant access", tableGrant(name).SQL(q.report.Account)), problem.GrantsStep())
	return true
}

// polledPatterns is hiddenPattern for each pattern in poll mode. Other checks report a server that does not respond.
func (q *source) polledPatterns(ctx context.Context) {
	q.query = servercheck.On(q.conn.Conn)
	for _, t := range q.plan.watched() {
		name := router.TableName(t)
		if !name.IsPattern() {
			continue
		}
		found, err := catalog.MatchingTables(ctx, q.conn.Conn, statementTimeout, catalog.TableName(t), true)
		if err == nil && q.report == nil {
			q.report, err = servercheck.Inspect(q.query, servercheck.Options{})
		}
		if err == nil {
			q.hiddenPattern(checks.ID{Name: checks.Tables, Subject: name.String()}, name, len(found))
		}
	}
}
