package main

import (
	"strings"
	"testing"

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
	}{
		"only the record is left": {records: []verify.TracedRecord{record}, firstLine: record.String()},
		"nothing is found":        {firstLine: "no row has id 7", doubtsCommit: true},
	} {
		lines := linesWithoutRow(outboxread.Selection{ID: "7"}, c.records)

		text := strings.Join(lines, "\n")
		if !strings.Contains(lines[0], c.firstLine) || strings.Contains(text, "never committed") != c.doubtsCommit {
			t.Errorf("%s: trace prints:\n%s", name, text)
		}
	}
}
