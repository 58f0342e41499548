package afterpublish

import (
	"context"
	"fmt"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/table/outbox"
)

// This file has the after_publish part of the check command. A missing privilege or archive table would otherwise be
// noticed only when the relay first tries to mark or delete a row. The check runs EXPLAIN on each kind of statement
// that the table's policy needs, which makes the server check the privileges and columns without changing a row.

// Check tests whether the after_publish policy of each table can be carried out on the primary. For each table it
// returns either a failure, or a summary of the policy followed by any warnings. It skips tables that do not exist.
func Check(ctx context.Context, rules outbox.Rules, finder primary.Finder) (results []checks.Result, err error) {
	w := newWriter(&Options{Rules: rules, Primary: finder})
	defer w.close()
	if err := w.connect(ctx); err != nil {
		return nil, err
	}

	tables, err := rules.Tables(ctx, w.session.Conn, w.session.FoldCase)
	for i, name := range tables {
		t, err := Describe(ctx, rules, w.session.Conn, name, w.session.FoldCase)
		if mysqlconn.TableMissing(err) {
			continue
		}

		var warnings []string
		if err == nil {
			warnings, err = t.Check(ctx, w.session)
		}
		if err != nil {
			results = append(results, checks.Failure(checks.Table, name.String(), err))
			continue
		}

		summary := t.policySummary()
		if i < maxCostEstimates {
			summary += t.binlogCostText(ctx, w.session.Conn)
		}
		results = append(results, checks.New(checks.OK, checks.Table, name.String(), summary))
		for _, warning := range warnings {
			results = append(results, checks.New(checks.Warning, checks.Table, name.String(), warning))
		}
	}
	return results, err
}

// policySummary describes in one sentence what happens to the table's published and failed rows.
func (t *Table) policySummary() string {
	treatment := "deleted"
	if archive, ok := t.Policy.ArchiveOf(t.Name); ok {
		treatment = "moved to " + archive.String()
		if t.Policy.ArchiveRetention > 0 {
			treatment += " (until they are " + ageText(t.Policy.ArchiveRetention) + " old)"
		}
	}

	switch age := t.Policy.Retention; {
	case t.Policy.Delay > 0:
		treatment += " " + ageText(t.Policy.Delay) + " after their commit"
	case t.Policy.Action == outbox.Delete: // deleted at once, which treatment already says
	case age == 0:
		treatment = "marked and kept"
	default:
		treatment = fmt.Sprintf("marked, and %s after %s", treatment, ageText(age))
	}

	if !t.RecordsFailure() {
		return "published rows are " + treatment + "; failed rows stay as they are, since no column can record a failure"
	}
	return "published rows are " + treatment + "; failed rows are marked and kept"
}

// ageText formats a whole number of days like "7d", and any other duration in Go's usual way.
func ageText(age time.Duration) string {
	if age%(24*time.Hour) == 0 {
		return fmt.Sprintf("%dd", age/(24*time.Hour))
	}
	return age.String()
}

// Check tests whether the policy of this table can be carried out in session s, without changing a row. It returns an
// error if not. The warnings describe side effects of a policy that works.
func (t *Table) Check(ctx context.Context, s *primary.Session) (warnings []string, err error) {
	// Build one statement of each kind that the policy uses. outbox.Never is a condition that no row meets, and "check"
	// takes the place of a failure message.
	var statements []string
	if t.Policy.Action == outbox.Mark {
		statements = append(statements, t.updateSQL(t.SetPublished(), t.Published()+" AND "+outbox.Never))
	}
	if t.RecordsFailure() {
		statements = append(statements, t.updateSQL(t.SetFailed("check"), t.Failed()+" AND "+outbox.Never))
	}
	if t.Policy.Deletes() {
		statements = append(statements, t.dryRunDeleteSQL("TRUE")...)
	}

	for _, statement := range statements {
		if _, err := s.Rows(ctx, statementTimeout, "EXPLAIN "+statement); err != nil {
			return nil, t.withAdvice(err)
		}
	}
	if err := t.checkArchiveRetention(ctx, s.Conn); err != nil {
		return nil, err
	}

	// MySQL 5.7 does not store the AUTO_INCREMENT counter. After a restart it continues from the highest remaining id.
	if t.Policy.Deletes() && t.AutoIncrement && mysqlsession.IsMySQL57(s.GetServerVersion()) {
		warnings = append(warnings, "after a restart, MySQL 5.7 reuses the ids of the newest deleted rows, "+
			"so consumers and an archive can see the same id twice; identify events by another column and drop the "+
			"archive's primary key, or choose a retention that never empties the table")
	}
	if t.Policy.MinimalRowImage {
		// Switching the session to minimal row images tests the privilege for that.
		if err := s.UseImage(ctx, true); err != nil {
			return nil, t.withAdvice(err)
		}
		warnings = append(warnings, "with minimal_row_image, other binlog readers see only the key and the changed "+
			"columns of the relay's UPDATEs and DELETEs; unset it if one of them needs whole rows")
	}
	return warnings, nil
}
