package afterpublish

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/outbox"
)

// retentionTarget is a table with a retention: an outbox table, or the archive of one.
type retentionTarget struct {
	name, outbox binlog.TableName
	retention    time.Duration
}

// retentionTargets returns those of the tables and their archives that have a retention. An archive that several tables share
// keeps its rows as long as any of them asks for.
func retentionTargets(rules outbox.Rules, tables []binlog.TableName, foldCase bool) (out []retentionTarget) {
	archives := map[string]int{} // indexes into out
	for _, name := range tables {
		p, _ := rules.PolicyOf(name, foldCase)
		out = append(out, retentionTarget{name, name, p.Retention})
		archive, ok := p.ArchiveOf(name)
		if !ok || archive == name { // Describe refuses the latter
			continue
		}
		id := sqlname.QuoteTable(archive)
		if foldCase {
			id = strings.ToLower(id)
		}
		switch i, shared := archives[id]; {
		case !shared:
			archives[id], out = len(out), append(out, retentionTarget{archive, name, p.ArchiveRetention})
		case out[i].retention > 0 && (p.ArchiveRetention == 0 || p.ArchiveRetention > out[i].retention):
			out[i].retention = p.ArchiveRetention
		}
	}
	return slices.DeleteFunc(out, func(target retentionTarget) bool { return target.retention == 0 })
}

// describeArchive returns the archive of t as a table whose rows expire by their published_at alone.
func (t *Table) describeArchive(ctx context.Context, c *mysqlconn.Conn, retention time.Duration) (*Table, error) {
	if t.PublishedAt == nil {
		return nil, errors.New("archive_retention needs a published_at column; " +
			"add one or set after_publish.columns.published_at")
	}
	name, _ := t.Policy.ArchiveOf(t.Name)
	policy := outbox.Policy{
		Action: outbox.Delete, CreatedAt: outbox.Unused,
		Columns: outbox.Columns{
			Status: outbox.Unused, PublishedAt: outbox.Unused, Attempts: outbox.Unused, LastError: outbox.Unused,
		},
		Zone: t.Policy.Zone, RetentionRate: t.Policy.RetentionRate,
	}
	a, err := Describe(ctx, outbox.Rules{{Table: name, Policy: policy}}, c, name, false)
	if err != nil {
		return nil, fmt.Errorf("archive %s: %w", name, err)
	}
	i := outbox.ColumnIndex(a.Columns, t.PublishedAt.Name)
	if i < 0 || !outbox.IsInstant(&a.Columns[i]) {
		return nil, fmt.Errorf("archive %s: archive_retention needs the DATETIME or TIMESTAMP column %q; add it",
			name, t.PublishedAt.Name)
	}
	a.PublishedAt, a.Policy.Retention = &a.Columns[i], retention
	return a, nil
}

// checkArchiveRetention tests, without changing a row, that rows can be deleted from the archive if they expire there.
func (t *Table) checkArchiveRetention(ctx context.Context, c *mysqlconn.Conn) error {
	if t.Policy.ArchiveRetention == 0 {
		return nil
	}
	a, err := t.describeArchive(ctx, c, t.Policy.ArchiveRetention)
	if err == nil {
		_, err = c.Rows(ctx, statementTimeout, "EXPLAIN "+a.dryRunDeleteSQL(a.expiredSQL())[0])
	}
	return t.withAdvice(err)
}
