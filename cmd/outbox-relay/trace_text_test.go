package main

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
)

func TestTraceDoesNotSayThatADeliveredRowWasNeverCommitted(t *testing.T) {
	t.Parallel()
	record := verify.TracedRecord{Topic: "orders", Partition: 2, Offset: 17}

	for name, c := range map[string]struct {
		records      []verify.TracedRecord
		firstLine    string
		doubtsCommit bool
		incomplete   bool
	}{
		"only the record is left": {records: []verify.TracedRecord{record}, firstLine: record.String()},
		"a table was left out":    {incomplete: true, firstLine: "not all rows could be searched"},
		"nothing is found":        {firstLine: "no row has id 7", doubtsCommit: true},
	} {
		lines := linesWithoutRow(outboxread.Selection{ID: "7"}, &verify.Trace{Records: c.records, Incomplete: c.incomplete})

		text := strings.Join(lines, "\n")
		if !strings.Contains(lines[0], c.firstLine) || strings.Contains(text, "never committed") != c.doubtsCommit {
			t.Errorf("%s: trace prints:\n%s", name, text)
		}
	}
}

func TestTraceSaysWhichKindOfTimestampARecordHas(t *testing.T) {
	t.Parallel()
	commit := time.Date(2026, 3, 1, 10, 0, 0, 5e6, time.UTC)
	later := commit.Add(time.Hour)
	for _, c := range []struct {
		committed, stamp time.Time
		kind, want       string
	}{
		{commit, commit, verify.CreateTime, "time    2026-03-01T10:00:00.005Z (CreateTime): the commit time;"},
		{commit, commit, verify.CreateTime, "\ncommit  2026-03-01T10:00:00.005Z\n"},
		{commit, later, verify.CreateTime, "11:00:00.005Z (CreateTime): set by the publisher, from a column or to the time"},
		{commit, commit, verify.LogAppendTime, "(LogAppendTime): when the broker stored the record"},
		{time.Time{}, later, verify.CreateTime, "(CreateTime): set by the publisher, by default"},
		{time.Time{}, later, verify.CreateTime, "\ncommit  not read;"},
	} {
		row := verify.TracedRow{Committed: c.committed}
		row.Record = &verify.Location{Timestamp: c.stamp, TimestampType: c.kind}
		holds(t, strings.Join(tracedLines(&row, true), "\n"), []string{c.want})
	}
}

func TestTraceTellsBadNewsFromNoAnswer(t *testing.T) {
	t.Parallel()
	rows := func(statuses ...verify.Status) (trace verify.Trace) {
		for _, s := range statuses {
			trace.Rows = append(trace.Rows, verify.TracedRow{Status: s})
		}
		return trace
	}
	command, down := &cobra.Command{Use: "trace"}, errors.New("unreachable")
	for name, c := range map[string]struct {
		traces  []verify.Trace
		failure error
		want    int
	}{
		"delivered":                   {[]verify.Trace{rows(verify.Delivered)}, nil, exitOK},
		"missing beside unknown":      {[]verify.Trace{rows(verify.Unknown, verify.Missing)}, nil, exitFailure},
		"unknown":                     {[]verify.Trace{rows(verify.Delivered, verify.Unknown)}, nil, exitUnproved},
		"before the history":          {[]verify.Trace{rows(verify.BeforeHistory)}, nil, exitUnproved},
		"no row":                      {[]verify.Trace{{}}, nil, exitFailure},
		"a table was left out":        {[]verify.Trace{{Incomplete: true}}, nil, exitUnproved},
		"one source lacks the column": {[]verify.Trace{{NoColumn: true}, rows(verify.Delivered)}, nil, exitOK},
		"all sources lack the column": {[]verify.Trace{{NoColumn: true}, {NoColumn: true}}, nil, exitUnproved},
		"no row, and a source down":   {[]verify.Trace{{}}, down, exitUnproved},
		"missing, and a source down":  {[]verify.Trace{rows(verify.Missing)}, down, exitFailure},
	} {
		var outcome traceOutcome
		for _, trace := range c.traces {
			outcome.add(&trace)
		}
		if got := exitCodeOf(command, outcome.result(c.failure)); got != c.want {
			t.Errorf("%s: exit code %d, want %d", name, got, c.want)
		}
	}
}
