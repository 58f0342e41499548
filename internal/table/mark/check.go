package mark

import (
	"context"
	"fmt"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/mysql/sqlname"
)

// Finding is the result of checking one table.
type Finding struct {
	Table    binlog.TableName
	Err      error    // why its policy cannot be carried out; the rest is then empty
	Effect   string   // what happens to its rows
	Warnings []string // what works, but perhaps not as expected
}

// Check tests, without changing a row, whether the policy of each existing table can be carried out.
func (rules Rules) Check(ctx context.Context, finder primary.Finder) (findings []Finding, err error) {
	w := newWriter(&Options{Rules: rules, Primary: finder})
	defer w.close()
	if err := w.connect(ctx); err != nil {
		return nil, err
	}
	tables, err := rules.Tables(ctx, w.session.Conn, w.session.FoldCase)
	for _, name := range tables {
		t, err := rules.Describe(ctx, w.session.Conn, name, w.session.FoldCase)
		if mysqlconn.TableMissing(err) {
			continue
		}
		f := Finding{Table: name, Err: err}
		if err == nil {
			if f.Warnings, f.Err = t.Check(ctx, w.session); f.Err == nil {
				f.Effect = t.effect()
			}
		}
		findings = append(findings, f)
	}
	return findings, err
}

func (t *Table) effect() string {
	fate := "deleted"
	if archive, ok := t.Policy.ArchiveOf(t.Name); ok {
		fate = "moved to " + archive.String()
		if t.Policy.ArchiveRetention > 0 {
			fate += " (until they are " + ageText(t.Policy.ArchiveRetention) + " old)"
		}
	}
	switch age := t.Policy.Retention; {
	case t.Policy.Action == Delete:
	case age == 0:
		fate = "marked and kept"
	default:
		fate = fmt.Sprintf("marked, and %s after %s", fate, ageText(age))
	}
	if !t.RecordsFailure() {
		return "published rows are " + fate + "; failed rows stay as they are, since no column can record a failure"
	}
	return "published rows are " + fate + "; failed rows are marked and kept"
}

func ageText(age time.Duration) string {
	if age%(24*time.Hour) == 0 {
		return fmt.Sprintf("%dd", age/(24*time.Hour))
	}
	return age.String()
}

// Check is Rules.Check for one table.
func (t *Table) Check(ctx context.Context, s *primary.Session) (warnings []string, err error) {
	var statements []string
	if t.Policy.Action == Mark {
		statements = append(statements, t.update(t.SetPublished(), t.Published()+" AND "+never))
	}
	if t.RecordsFailure() {
		statements = append(statements, t.update(t.SetFailed("check"), t.Failed()+" AND "+never))
	}
	if t.Policy.Deletes() {
		statements = append(statements, t.DeleteStatements(never)...)
	}
	for _, statement := range statements {
		if _, err := s.Rows(ctx, statementTimeout, "EXPLAIN "+statement); err != nil {
			return nil, t.advise(err)
		}
	}
	if err := t.checkArchiveRetention(ctx, s.Conn); err != nil {
		return nil, err
	}
	if t.Policy.Deletes() && t.autoIncrement && mysqlsession.IsMySQL57(s.GetServerVersion()) {
		warnings = append(warnings, "after a restart MySQL 5.7 reuses the ids of the newest deleted rows, so consumers "+
			"and an archive can see an id twice; identify events by another column and drop the archive's primary key, "+
			"or mark rows with a retention that never empties the table")
	}
	if t.Policy.MinimalRowImage {
		if err := s.UseImage(ctx, true); err != nil {
			return nil, err
		}
		warnings = append(warnings, "with minimal_row_image, other binlog readers see only the key and the changed "+
			"columns of the relay's UPDATEs and DELETEs; unset it if one of them needs whole rows")
	}
	return warnings, nil
}

func (t *Table) update(set, where string) string {
	return fmt.Sprintf("UPDATE %s SET %s WHERE %s", t.byKey(), set, where)
}

// advise adds the remedy to the error of a write.
func (t *Table) advise(err error) error {
	archive, archived := t.Policy.ArchiveOf(t.Name)
	switch {
	case mysqlconn.TableDenied(err):
		return fmt.Errorf(`%w; "outbox-relay config grants" prints the privileges`, err)
	case archived && mysqlconn.TableMissing(err):
		return fmt.Errorf("%w; run CREATE TABLE %s LIKE %s", err, sqlname.QuoteTable(archive), sqlname.QuoteTable(t.Name))
	case archived && mysqlconn.StatementWrong(err):
		return fmt.Errorf("%w; the archive %s needs every column of the table", err, archive)
	}
	return err
}
