package main

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"outbox-relay/internal/app"
	"outbox-relay/internal/command/verify"
	"outbox-relay/internal/support/timearg"
)

// maxIDBytes is the size of InnoDB's longest key.
const maxIDBytes = 3072

// tracing holds the flags and the outcome of trace.
type tracing struct {
	history

	found, undelivered bool
}

func (a *cli) traceCommand() *cobra.Command {
	t := &tracing{history: history{cli: a, removedTables: true}}
	c := &cobra.Command{
		Use: "trace ID", Short: "Show where one outbox row went",
		Long: `Show a row, its rule, and the topic, partition and offset of its record, or why there is none. A row that is
in no table is searched in the binlog, and then by its id header in Kafka. Write a binary id as a UUID or in hex.

It only reads, and is safe while a relay runs. The output contains the row's values.

Exit codes: 0 the row is in Kafka, 1 it is not or the command failed, 64 usage, 78 configuration.`,
		Example: `  outbox-relay trace 4711
  outbox-relay trace order-17-created --column idempotency_key`,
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
	c.Flags().StringVar(&t.selection.IDColumn, "column", "", "the column to search (default id, or the primary key)")
	c.Flags().StringVar(&t.since, "since", "", "search for a deleted row only from this time on: "+timearg.Forms)
	return c
}

func (t *tracing) trace(ctx context.Context, source *app.History) error {
	trace, err := withProgress(&t.history, func() (*verify.Trace, error) {
		return source.Verifier(t.sources).Trace(ctx, t.selection)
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
		lines = append(lines, fmt.Sprintf("no row has %s %s: it was never committed, or was deleted and is not in the binlog",
			cmp.Or(t.selection.IDColumn, "id"), t.selection.ID))
	}
	for _, at := range trace.Records {
		lines = append(lines, "a record with this id in a header is in "+at.String())
	}
	for _, note := range trace.Notes {
		lines = append(lines, "note: "+note)
	}
	printEscaped(t.out, lines...)
	return nil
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
	status := "status  " + statusWords(row.Status)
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
	return lines
}
