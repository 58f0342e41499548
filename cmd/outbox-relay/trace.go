package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/timearg"
)

// maxIDBytes is the size of InnoDB's longest key.
const maxIDBytes = 3072

// traceRun holds the flags and the outcome of trace.
type traceRun struct {
	historyCommand

	traceOutcome
}

func (a *cli) traceCommand() *cobra.Command {
	t := &traceRun{cli: a, removedTables: true}
	c := &cobra.Command{
		Use: "trace ID", Short: "Show what happened to one outbox row",
		Long: `Show what happened to an outbox row. ID is the row's id, its idempotency key, or the key of its record,
such as an order's id. trace tries them in that order. Write a binary id as a UUID or in hex.

trace prints the row, the rule that matched it, and the topic, partition, offset and timestamp of its
record. If there is no record, trace explains why. It also shows whether each consumer group has committed
an offset past the record, for the groups that the Kafka user is allowed to Describe. If the row has been
deleted, trace searches the binlog, and then the id headers and keys of the records in Kafka.

It changes nothing, and is safe to use while the relay is running. It scans a large table only if --column
names a column without an index. The output contains the row's values.

Exit codes: 0 the row is in Kafka, 1 the row is not in Kafka or was not found, 6 trace could not tell, for
example because a server is unreachable, 64 usage, 78 configuration.`,
		Example: `  outbox-relay trace 4711
  outbox-relay trace order-17-created --since 2d
  outbox-relay trace 42 --column aggregate_id --since 2d
  outbox-relay trace 94f3df4c-7487-49ce-997c-b6d994a8453d --column 'payload:$.eventId'`,
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) != 1 || args[0] == "" || len(args[0]) > maxIDBytes {
				return usageError{fmt.Errorf("trace takes one id of 1 to %d bytes", maxIDBytes)}
			}
			t.selection.ID = args[0]
			return t.result(t.each(c, t.trace))
		},
	}
	t.commonFlags(c)
	c.Flags().StringVar(&t.selection.IDColumn, "column", "",
		"look for ID only in this column, for example aggregate_id to trace all events of an\n"+
			"aggregate. Also accepts COLUMN:$.PATH, or several columns as in region/seq\n"+
			"(default the id, the idempotency key and the rule's key)")
	c.Flags().StringVar(&t.since, "since", "", "read the binlog from this time on, for commit times and deleted rows:\n"+
		timearg.Forms)
	return c
}

func (t *traceRun) trace(ctx context.Context, source *inspect.Inspector) error {
	q := source.TraceRequest(t.selection)
	q.CountsCopies = t.asJSON
	verifier := source.Verifier(t.sources)
	trace, err := withProgress(&t.historyCommand, func() (*verify.Trace, error) { return verifier.Trace(ctx, q) })
	if err != nil {
		return err
	}
	if trace.NoColumn && (len(t.sources) == 1 || t.source != "") {
		return errNoColumn
	}
	t.add(trace)

	if t.asJSON {
		return writeLine(t.out, struct {
			shownRange
			*verify.Trace
		}{t.shownRange(source), trace})
	}
	printEscaped(t.out, traceLines(q, trace, verifier.Rows.Binlog != nil)...)
	return nil
}

var errNoColumn = errors.New("no table has the column to search; name another with --column")

// traceOutcome sums up the traces of all sources.
type traceOutcome struct {
	searched, found, undelivered, unproved bool
}

func (o *traceOutcome) add(trace *verify.Trace) {
	o.searched = o.searched || !trace.NoColumn
	o.found = o.found || len(trace.Rows)+len(trace.Records) > 0
	o.unproved = o.unproved || trace.Incomplete
	for _, row := range trace.Rows {
		unknown := row.Status == verify.Unknown || row.Status == verify.BeforeHistory
		o.unproved = o.unproved || unknown
		o.undelivered = o.undelivered || !unknown && row.Status != verify.Delivered
	}
}

// result returns the error that decides the exit code. failure is that of the sources which could not be searched.
func (o *traceOutcome) result(failure error) error {
	switch {
	case failure != nil && o.undelivered:
		return badNews{failure}
	case failure != nil:
		return failure
	case !o.searched:
		return errNoColumn
	case o.undelivered, !o.found && !o.unproved:
		return errReported
	case o.unproved:
		return errUnproved
	}
	return nil
}
