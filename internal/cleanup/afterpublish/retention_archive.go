package afterpublish

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/outbox"
)

// This file applies retention to archives. An archive is a table to which the cleanup copies each outbox row before it
// deletes the row. With archive_retention, the archived rows expire too. The RetentionCleaner scans an archive with the
// same code as an outbox table. To make that possible, this file lists the archives among the tables to clean, and
// describes each archive as a Table in which every row counts as published.

// retentionTarget is a table that the RetentionCleaner cleans: an outbox table, or the archive of an outbox table.
type retentionTarget struct {
	// name is the table to clean. For an archive, outbox is an outbox table whose rows are copied to that archive.
	// Otherwise, outbox equals name.
	name, outbox catalog.TableName
	retention    time.Duration
}

// retentionTargets returns the given outbox tables and their archives, except for those without a retention. If
// foldCase is set, the case of table names is ignored.
//
// An archive that several tables share is returned once, with the longest of their archive retentions. If one of the
// tables has no archive_retention, that table's archived rows must be kept for ever, so the archive is not returned.
func retentionTargets(rules outbox.Rules, tables []catalog.TableName, foldCase bool) (out []retentionTarget) {
	archives := map[string]int{} // the index in out of each archive, by its quoted name
	for _, name := range tables {
		p, _ := rules.PolicyOf(name, foldCase)
		out = append(out, retentionTarget{name, name, p.Retention})

		archive, ok := p.ArchiveOf(name)
		if !ok || archive == name { // Describe reports an error for a table that is its own archive
			continue
		}

		id := sqlname.QuoteTable(archive)
		if foldCase {
			id = strings.ToLower(id)
		}
		switch i, shared := archives[id]; {
		case !shared:
			archives[id], out = len(out), append(out, retentionTarget{archive, name, p.ArchiveRetention})
		// A retention of 0 means "for ever", so it is longer than any other. Keep the archive's retention if it is 0 already,
		// and otherwise take this table's if that is longer.
		case out[i].retention > 0 && (p.ArchiveRetention == 0 || p.ArchiveRetention > out[i].retention):
			out[i].retention = p.ArchiveRetention
		}
	}

	return slices.DeleteFunc(out, func(target retentionTarget) bool { return target.retention == 0 })
}

// describeArchive returns a Table for the archive of t. The archive's rows expire by their published_at alone, after
// the given retention. The archive must have a time column with the same name as the published_at column of t.
func (t *Table) describeArchive(ctx context.Context, c *mysqlconn.Conn, retention time.Duration) (*Table, error) {
	if t.PublishedAt == nil {
		return nil, errors.New("archive_retention needs a published_at column; " +
			"add one or set after_publish.columns.published_at")
	}

	// Describe the archive as a table without a status or any other special column, so that every row counts as published.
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

	// Then add the one column that retention needs.
	i := outbox.ColumnIndex(a.Columns, t.PublishedAt.Name)
	if i < 0 || !outbox.IsInstant(&a.Columns[i]) {
		return nil, fmt.Errorf("archive %s: archive_retention needs the DATETIME or TIMESTAMP column %q; add it",
			name, t.PublishedAt.Name)
	}
	a.PublishedAt, a.Policy.Retention = &a.Columns[i], retention
	return a, nil
}

// checkArchiveRetention checks that the relay can delete expired rows from the archive of t, if t has an
// archive_retention. It only runs EXPLAIN on the DELETE, so it changes no row.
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
