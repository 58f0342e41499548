// Package misfit explains why a table's columns do not fit its rules. The check command and a relay that runs without
// a configuration file both use it, so that they give the same advice.
package misfit

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/router"
)

// presetColumns are those that the default rule needs.
var presetColumns = []string{"id", "aggregate_type", "aggregate_id", "event_type", "payload"}

// Explain turns an error of Router.Bind into problems, which have no code yet. A table of another layout gets one
// problem for all the preset's columns.
func Explain(table router.TableName, err error) (found []problem.Problem) {
	var missing, present []string
	for _, one := range separate(err) {
		column, ok := errors.AsType[*router.ColumnError](one)
		switch {
		case !ok || !slices.Contains(presetColumns, column.Column):
			found = append(found, problem.New("", one.Error(), problem.Do("correct the rule or the table")))
		case !slices.Contains(missing, column.Column):
			missing = append(missing, column.Column)
			present = column.Columns
		}
	}
	if len(missing) == 0 {
		return found
	}

	steps := problem.Steps{checks.InitStep(table.String())}
	if slices.Contains(present, "aggregatetype") && slices.Contains(present, "aggregateid") {
		steps = steps.After("this is Debezium's layout: set preset: debezium on the rule, or ")
	}
	what := fmt.Sprintf("table %s has no column %s, which its rule needs; its columns are %s",
		table, strings.Join(missing, " or "), strings.Join(present, ", "))
	return append(found, problem.New("", what, steps...))
}

// separate returns the errors that were joined.
func separate(err error) []error {
	var joined interface{ Unwrap() []error }
	if errors.As(err, &joined) {
		return joined.Unwrap()
	}
	return []error{err}
}
