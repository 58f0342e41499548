package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/timearg"
	"outbox-relay/router"
)

// maxIDBytes is the size of InnoDB's longest key.
const maxIDBytes = 3072

// tracing holds the flags and the outcome of trace.
type tracing struct {
	historyCommand

	found, undelivered bool
}

func (a *cli) traceCommand() *cobra.Command {
	t := &tracing{cli: a, removedTables: true}
	c := &cobra.Command{
		Use: "trace ID", Short: "Show what happened to one outbox row",
		Long: `Show what happened to the outbox row with this ID. Write a binary id as a UUID or in hex.

trace prints the row, the rule that matched it, and the topic, partition and offset of its record. If there
is no record, trace explains why. It also shows whether each consumer group has committed an offset past the
record, for the groups that the Kafka user is allowed to Describe. If the row has been deleted, trace
searches the binlog, and then the id headers of the records in Kafka.

It changes nothing, and is safe to use while the relay is running. The output contains the row's values.

Exit codes: 0 the row is in Kafka, 1 the row is not in Kafka or the command failed, 64 usage,
78 configuration.`,
		Example: `  outbox-relay trace 4711
  outbox-relay trace 42 --column aggregate_id --since 2d
  outbox-relay trace order-17-created --column idempotency_key
  outbox-relay trace 94f3df4c-7487-49ce-997c-b6d994a8453d --column 'payload:$.eventId'`,
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) != 1 || args[0] == "" || len(args[0]) > maxIDBytes {
				return usageError{fmt.Errorf("trace takes one id of 1 to %d bytes", maxIDBytes)}
			}
			t.selection.ID = args[0]
			if err := t.each(c, t.trace); err != nil || t.found && !t.undelivered {
				return err
			}
			return errReported
		},
	}
	t.commonFlags(c)
	c.Flags().StringVar(&t.selection.IDColumn, "column", "",
		"look for ID in this column, for example aggregate_id to trace all events of an\n"+
			"aggregate. Also accepts COLUMN:$.PATH, or several columns as in region/seq\n"+
			"(default id, or the primary key)")
	c.Flags().StringVar(&t.since, "since", "", "search for a deleted row only since this time: "+timearg.Forms)
	return c
}

func (t *tracing) trace(ctx context.Context, source *inspect.Inspector) error {
	trace, err := withProgress(&t.historyCommand, func() (*verify.Trace, error) {
		return source.Verifier(t.sources).Trace(ctx, t.selection, t.asJSON)
	})
	if err != nil {
		return err
	}
	t.found = t.found || len(trace.Rows)+len(trace.Records) > 0
	var lines []string
	for _, row := range trace.Rows {
		t.undelivered = t.undelivered || row.Status != verify.Delivered
		lines = append(lines, tracedLines(&row)...)
	}
	if t.asJSON {
		return writeLine(t.out, struct {
			shownRange
			*verify.Trace
		}{t.shownRange(source), trace})
	}
	if len(trace.Rows) == 0 {
		lines = linesWithoutRow(t.selection, trace.Records)
	}
	for _, note := range trace.Notes {
		lines = append(lines, "note: "+note)
	}
	// The command that a problem prints has the id of a row and its table, so that id cannot be meant as an aggregate's.
	if t.table == "" || len(trace.Rows) == 0 {
		lines = append(lines, t.aggregateLines(source)...)
	}
	printEscaped(t.out, lines...)
	return nil
}

// linesWithoutRow describes a search that found no row. records are those that have the id in a header.
func linesWithoutRow(s outboxread.Selection, records []verify.TracedRecord) (lines []string) {
	for _, at := range records {
		lines = append(lines, "a record with this id in a header is in "+at.String())
		lines = append(lines, consumerLines(at.Consumers)...)
	}
	if len(records) > 0 {
		return append(lines, "note: the row itself cannot be shown, because it was not found in a table or in the binlog")
	}

	lines = append(lines, fmt.Sprintf("no row has %s %s: either the row was never committed, "+
		"or it was deleted and was not found in the binlog",
		cmp.Or(s.IDColumn, "id"), s.ID))
	if s.IDColumn == "" {
		lines = append(lines, "note: no other column was searched; if this is an event's id, "+
			"name its column with --column, or give a JSON path such as --column 'payload:$.eventId'")
	}
	return lines
}

// aggregateLines are for those who meant the id of an aggregate, and not that of a row.
func (t *tracing) aggregateLines(source *inspect.Inspector) (lines []string) {
	if t.selection.IDColumn != "" {
		return nil
	}
	id := t.selection.ID
	flags, _ := t.configFlags(t.checked)
	if len(t.sources) > 1 {
		flags += " --source " + quote.Shell(source.Name())
	}
	if t.since != "" {
		flags += " --since " + quote.Shell(t.since)
	}
	columns := source.KeyColumns(t.selection)
	delete(columns, "id")
	for _, column := range slices.Sorted(maps.Keys(columns)) {
		lines = append(lines, fmt.Sprintf("note: %s was treated as a row's id. To trace the events whose %s is %[1]s, run:",
			id, column))
		for _, table := range t.tablesToName(source, columns[column]) {
			own := "--column " + quote.Shell(column) + table + flags
			if strings.HasPrefix(id, "-") {
				lines = append(lines, "  outbox-relay trace "+own+" -- "+quote.Shell(id))
			} else {
				lines = append(lines, "  outbox-relay trace "+quote.Shell(id)+" "+own)
			}
		}
	}

	deletes := func(table outboxread.Table) bool { return table.Policy.Deletes() }
	if len(lines) > 0 && t.since == "" && slices.ContainsFunc(source.Rows().Tables, deletes) {
		lines = append(lines, "note: that command searches the whole binlog for deleted rows; to make it faster, "+
			"add for example --since 2d")
	}
	return lines
}

// tablesToName returns the --table of each command that searches the tables of some rules. A table that lacks the
// column would fail a command without one.
func (t *tracing) tablesToName(source *inspect.Inspector, rules []router.TableName) (flags []string) {
	if t.table != "" {
		return []string{" --table " + quote.Shell(t.table)}
	}
	if source.AllCoveredBy(rules) {
		return []string{""}
	}
	for _, name := range rules {
		flags = append(flags, " --table "+quote.Shell(name.String()))
	}
	return flags
}

func consumerLines(consumers []verify.Consumer) (lines []string) {
	for _, c := range consumers {
		progress := "has not passed it: no committed offset in this partition"
		if c.Passed {
			progress = fmt.Sprintf("has passed it: committed offset %d, lag %d", *c.Committed, *c.Lag)
		} else if c.Committed != nil {
			progress = fmt.Sprintf("has not passed it: committed offset %d, lag %d", *c.Committed, *c.Lag)
		}
		if c.Stopped {
			progress += "; the group currently has no members"
		}
		lines = append(lines, "group   "+c.Group+" "+progress)
	}
	return lines
}

func tracedLines(row *verify.TracedRow) []string {
	null := new("NULL")
	lines := []string{fmt.Sprintf("row     %s id %s, from the %s", row.Table, row.ID, row.From)}
	for _, c := range row.Columns {
		line := fmt.Sprintf("        %-16s %s", c.Name, *cmp.Or(c.Value, null))
		if c.Truncated {
			line += " (truncated)"
		}
		lines = append(lines, line)
	}
	if row.Rule != "" {
		lines = append(lines,
			fmt.Sprintf("rule    %s: topic %s, key %s", row.Rule, cmp.Or(row.Topic, "none"), *cmp.Or(row.Key, null)))
	}
	status := "status  " + row.Status.Words()
	if row.Detail != "" {
		status += ": " + row.Detail
	}
	lines = append(lines, status)
	if row.Record != nil {
		label := "record  "
		if row.Status == verify.Compacted || row.Status == verify.Unknown {
			label = "latest  " // of its key, and not this row's
		}
		lines = append(lines, label+row.Record.String())
	}
	if row.Copies > 1 {
		lines = append(lines, fmt.Sprintf("copies  %d", row.Copies))
	}
	return append(lines, consumerLines(row.Consumers)...)
}
