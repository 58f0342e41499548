package router

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/internal/mysql/sqlname"
)

// ColumnError reports that a rule needs a column that this version of the table lacks.
type ColumnError struct {
	// Table is `schema.table`.
	Table string
	// Rule is the index in [Options.Rules], Field the key in it.
	Rule  int
	Field string
	// Column is the missing column; Columns are those that the table has.
	Column  string
	Columns []string
}

// Error names the missing column and lists the table's columns.
func (e *ColumnError) Error() string {
	return e.describe("; its columns are " + strings.Join(e.Columns, ", "))
}

// describe returns the message with columnList, which may be empty.
func (e *ColumnError) describe(columnList string) string {
	hint := ""
	switch {
	case strings.Contains(e.Column, "->"):
		hint = "; a JSON path is written like {payload->>$.order.id}"
	case strings.HasPrefix(e.Column, "@"):
		hint = "; the variables are {@table}, {@database} and, in a subject, {@topic}"
	}
	return fmt.Sprintf("table %s has no column %s, which %s.%s needs%s%s",
		e.Table, sqlname.Display(e.Column), ruleName(e.Rule), e.Field, columnList, hint)
}

// bindErrors joins the errors of one table like errors.Join, but lists the table's columns only once.
type bindErrors struct{ errs []error }

func (e *bindErrors) Error() string {
	lines := make([]string, len(e.errs))
	listed := false
	for i, err := range slices.Backward(e.errs) {
		lines[i] = err.Error()
		if missing, ok := errors.AsType[*ColumnError](err); ok {
			if listed {
				lines[i] = missing.describe("")
			}
			listed = true
		}
	}
	return strings.Join(lines, "\n")
}

func (e *bindErrors) Unwrap() []error { return e.errs }

// NamesError reports that the binlog describes a table without its column names.
type NamesError struct {
	// Table is `schema.table`.
	Table string
	// SQL is the statement that makes the server write names from then on.
	SQL string
}

// Error includes the statement that fixes it.
func (e *NamesError) Error() string {
	return fmt.Sprintf("the binlog has no column names for table %s; to log them, run: %s", e.Table, e.SQL)
}

// KindError reports that a column's type does not suit the rule's use of it.
type KindError struct {
	// Table is `schema.table`.
	Table string
	// Rule is the index in [Options.Rules], Field the key in it.
	Rule  int
	Field string
	// Column is the column's name.
	Column string
	// Err is the cause.
	Err error
}

// Error names the column and the cause.
func (e *KindError) Error() string {
	return fmt.Sprintf("table %s column %s cannot serve %s.%s: %v",
		e.Table, sqlname.Display(e.Column), ruleName(e.Rule), e.Field, e.Err)
}

// Unwrap returns the cause.
func (e *KindError) Unwrap() error { return e.Err }
