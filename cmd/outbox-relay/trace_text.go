package main

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/quote"
)

// traceLines describes the trace of one source.
func traceLines(q verify.TraceRequest, trace *verify.Trace, hasBinlog bool) (lines []string) {
	if len(trace.Rows) == 0 {
		lines = linesWithoutRow(q.Selection, trace)
	} else if column := trace.Rows[0].MatchedBy; q.IDColumn == "" && column != "" {
		lines = append(lines, fmt.Sprintf("%s is not the id of a row that was found, but is a value of %s", q.ID, column))
	}
	for _, row := range trace.Rows {
		lines = append(lines, tracedLines(&row, hasBinlog && q.Since.IsZero())...)
	}
	for _, note := range trace.Notes {
		lines = append(lines, "note: "+note)
	}

	// A small number is often the id of both a row and an aggregate. The command that a problem prints has the id of a row
	// and its table, so that id cannot be meant as an aggregate's.
	isNumber := strings.Trim(q.ID, "0123456789") == ""
	var flags []string
	for _, column := range q.KeyColumns {
		flags = append(flags, "--column "+quote.Shell(column))
	}
	if isNumber && len(flags) > 0 && len(trace.Rows) > 0 && trace.Rows[0].MatchedBy == "" && q.Table.Name == "" {
		lines = append(lines, fmt.Sprintf("note: %s was treated as a row's id; for the events with that key, add %s",
			q.ID, strings.Join(flags, " or ")))
	}
	return lines
}

// linesWithoutRow describes a search that found no row.
func linesWithoutRow(s outboxread.Selection, trace *verify.Trace) (lines []string) {
	for _, at := range trace.Records {
		where := "in a header"
		if at.IsKey {
			where = "as its key"
		}
		lines = append(lines, "a record with this id "+where+" is in "+at.String())
		lines = append(lines, timestampLines(at.Location, time.Time{})...)
		lines = append(lines, consumerLines(at.Consumers)...)
	}

	sought := cmp.Or(s.IDColumn, "id") + " " + s.ID
	switch {
	case len(trace.Records) > 0:
		return append(lines, "note: the row itself cannot be shown, because it was not found in a table or in the binlog")
	case trace.NoColumn:
		return []string{"no table of this source has the column to search"}
	case trace.Incomplete:
		return []string{"no row with " + sought + " was found, but not all rows could be searched"}
	}

	lines = append(lines, "no row has "+sought+": either the row was never committed, "+
		"or it was deleted and was not found in the binlog")
	if s.IDColumn == "" {
		lines = append(lines, "note: it is not an idempotency key or a record's key either; to search another column, "+
			"name it with --column, or give a JSON path such as --column 'payload:$.eventId'")
	}
	return lines
}

// traceTime is RFC 3339 with the precision of a record's timestamp.
const traceTime = "2006-01-02T15:04:05.000Z07:00"

// timestampLines shows a record's timestamp and what it means. committed is zero if the row's commit time is unknown.
func timestampLines(at verify.Location, committed time.Time) []string {
	meaning := "set by the publisher, by default to the commit time; Kafka does not store when the record arrived"
	switch {
	case at.Timestamp.IsZero():
		return nil
	case at.TimestampType == verify.LogAppendTime:
		meaning = "when the broker stored the record"
	case at.Timestamp.Equal(committed):
		meaning = "the commit time; Kafka does not store when the record arrived"
	case !committed.IsZero():
		meaning = "set by the publisher, from a column or to the time of sending"
	}
	return []string{fmt.Sprintf("time    %s (%s): %s", at.Timestamp.Format(traceTime), at.TimestampType, meaning)}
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

// tracedLines describes a row. sinceHelps says that --since would make trace look for the commit time.
func tracedLines(row *verify.TracedRow, sinceHelps bool) []string {
	null := new("NULL")
	lines := []string{fmt.Sprintf("row     %s id %s, from the %s", row.Table, row.ID, row.From)}
	for _, c := range row.Columns {
		line := fmt.Sprintf("        %-16s %s", c.Name, *cmp.Or(c.Value, null))
		if c.Truncated {
			line += " (truncated)"
		}
		lines = append(lines, line)
	}
	if !row.Committed.IsZero() {
		lines = append(lines, "commit  "+row.Committed.Format(traceTime))
	} else if sinceHelps {
		lines = append(lines, "commit  not read; to read it from the binlog, add for example --since 1h")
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
		committed := row.Committed
		if row.Status != verify.Delivered { // the record may be another row's, with that row's commit time
			committed = time.Time{}
		}
		lines = append(lines, timestampLines(*row.Record, committed)...)
	}
	if row.Copies > 1 {
		lines = append(lines, fmt.Sprintf("copies  %d", row.Copies))
	}
	return append(lines, consumerLines(row.Consumers)...)
}
