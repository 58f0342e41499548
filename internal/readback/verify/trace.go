package verify

import (
	"context"
	"fmt"
	"slices"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
)

// This file implements the trace command, which answers the question "what happened to the event with this id?". A
// trace is an ordinary comparison of rows with Kafka, limited to the rows with that id. A comparison keeps only hashes
// of its rows, so the trace saves each row's values as the row is read, and afterwards combines them with the row's
// finding. If no row has the id, the trace searches Kafka for records with that id instead.

const (
	maxTraced     = 2000    // the most rows or records that one trace shows
	maxShownBytes = 4 << 10 // the length at which a key or a column's value is cut off
)

// Trace is everything that was found out about an id.
type Trace struct {
	Rows []TracedRow `json:"rows"`
	// Records are the records that have the id in a header. They are searched for only if no row has the id.
	Records []TracedRecord `json:"records,omitempty"`
	Notes   []string       `json:"notes,omitempty"`
}

// TracedRow is a row with its values and its finding.
type TracedRow struct {
	Finding

	From    From     `json:"from"` // whether the values are from the table or from the binlog
	Columns []Column `json:"columns"`
	Rule    string   `json:"rule,omitempty"` // the rule that matches the row, such as tables[0]
	Key     *string  `json:"key"`            // the key of the row's record; nil for a null key

	Consumers []Consumer `json:"consumers,omitempty"`
}

// TracedRecord is a record whose row is in neither a table nor the binlog.
type TracedRecord struct {
	Location

	Consumers []Consumer `json:"consumers,omitempty"`
}

// Column is one value of a row. Value is nil for NULL.
type Column struct {
	Name      string  `json:"name"`
	Value     *string `json:"value"`
	Truncated bool    `json:"truncated,omitempty"`
}

// Trace looks for the rows with s.ID in the tables, then in the binlog, and if there are none, for records with that id
// in the rules' topics. For each record that it finds, it also reports the progress of the consumer groups. If
// countCopies is false, Trace stops at the first record of each row, which is faster but does not count duplicates.
func (v *Verifier) Trace(ctx context.Context, s outboxread.Selection, countCopies bool) (*Trace, error) {
	trace, err := v.traceToKafka(ctx, s, countCopies)
	if err == nil {
		v.addConsumers(ctx, trace)
	}
	return trace, err
}

// tracedVersion identifies one version of a row. A row in a table and its INSERT have the same version, unless the row
// has changed. content is the hash of the row's expected record.
type tracedVersion struct {
	table   int32
	id      string
	content uint64
}

// traceToKafka does all of Trace except for looking up the consumer groups.
func (v *Verifier) traceToKafka(ctx context.Context, s outboxread.Selection, countCopies bool) (*Trace, error) {
	trace := new(Trace)
	var read []TracedRow                             // the rows, in the order of reading
	var rules []map[rulehistory.PeriodSet]tracedRule // for each element of read, the rule and key by rule period
	inTable := map[tracedVersion]TracedRow{}

	// onRow saves each row that the comparison reads. For the INSERT of a row that is unchanged in its table, it saves the
	// table's values, because those include the row's current mark.
	onRow := func(row *outboxread.Row, d *expectedSet) error {
		version := tracedVersion{d.table, string(d.id), d.content}
		shown, present := inTable[version]
		if !present {
			shown = newTracedRow(row)
		}
		if !row.FromBinlog {
			inTable[version] = shown
		}

		read, rules = append(read, shown), append(rules, tracedRules(d))
		// The limit applies separately to the rows in the tables and to the others, which are INSERTs from the binlog.
		if len(inTable) > maxTraced || len(read) > len(inTable)+maxTraced {
			return fmt.Errorf(`more than %d rows match; add --since, or use "outbox-relay verify --where"`, maxTraced)
		}
		return nil
	}

	// compareNormalizing runs the comparison, and calls this function to set up each attempt.
	report, err := compareNormalizing(ctx, func() *run {
		trace.Rows, read, rules = []TracedRow{}, nil, nil // the comparison may be repeated, so start afresh
		clear(inTable)
		r := v.newRun(Request{Selection: s, From: FromAuto, ListedStatuses: Statuses(), StopsAtFirstRecord: !countCopies})
		r.onRow = onRow
		return r
	})
	if err != nil {
		return nil, err
	}
	defer report.Close()

	trace.Notes = report.Notes
	if slices.ContainsFunc(report.run.topics.list, (*topic).mayHaveUnreadCopies) {
		trace.Notes = append(trace.Notes, "duplicates of the record were not counted; use --json to count them")
	}
	// A trace by another column than the id (IDColumn) can match further rows that were deleted. Warn if it has found
	// rows, but the binlog begins later than the requested range.
	if since := report.BinlogSince; len(read) > 0 && s.IDColumn != "" && since.After(s.Since) {
		trace.Notes = append(trace.Notes, "deleted rows are shown only since "+formatTime(since)+", when the binlog begins")
	}

	if len(read) == 0 {
		trace.Records, err = v.recordsWithID(ctx, s)
		return trace, err
	}

	return trace, report.findings.each(ctx, func(e *entry) error {
		// e.seq numbers the rows in the order of reading, from 1. A row and its INSERT share one finding. e.periods
		// identifies the expected record that the comparison has chosen for the row.
		row, rule := read[e.seq-1], rules[e.seq-1][e.periods]
		row.Finding = report.run.newFinding(e)
		row.Rule, row.Key = rule.name, rule.key
		trace.Rows = append(trace.Rows, row)
		return nil
	}, nil)
}

// mayHaveUnreadCopies reports whether the search stopped before the end of a partition that it had begun to read. The
// unread part may have duplicates of the record.
func (t *topic) mayHaveUnreadCopies() bool {
	return slices.ContainsFunc(t.partitions, func(p partition) bool {
		return len(p.offsetsRead) > 0 && !isEmptyRange(p.offsetsRead.firstMissingRange(p.offsetsRead[0].From, p.end))
	})
}

// tracedRule is the part of a TracedRow that depends on which rules applied to the row.
type tracedRule struct {
	name string
	key  *string
}

// tracedRules returns the rule and the key of each of a row's expected records, by the rule periods of that record.
func tracedRules(d *expectedSet) map[rulehistory.PeriodSet]tracedRule {
	rules := map[rulehistory.PeriodSet]tracedRule{}
	for _, f := range append([]expectedRecord{d.expectedRecord}, d.alternatives...) {
		var rule tracedRule
		if f.matchesRule {
			rule.name = fmt.Sprintf("tables[%d]", f.rec.Rule)
		}
		if f.matchesRule && f.routing.has(usesEarlierRules) {
			rule.name += " of an earlier configuration"
		}
		if f.rec.Key != nil {
			rule.key = truncateForDisplay(f.rec.Key)
		}
		if _, taken := rules[f.periods]; !taken { // a record without padding shares the periods of an earlier one
			rules[f.periods] = rule
		}
	}
	return rules
}

func truncateForDisplay(text []byte) *string {
	return new(string(text[:min(len(text), maxShownBytes)]))
}

// newTracedRow copies the values of a row for display.
func newTracedRow(row *outboxread.Row) TracedRow {
	t := TracedRow{From: FromTable}
	if row.FromBinlog {
		t.From = FromBinlog
	}

	for i, cell := range row.Cells {
		c := Column{Name: row.Table.Columns[i].Name}
		if text := row.AppendText(nil, i); cell.State != event.CellNull {
			c.Value = truncateForDisplay(text)
			// If the state of the cell is not CellValue either, its value was not read and is unknown.
			c.Truncated = len(text) > maxShownBytes || cell.State != event.CellValue
		}
		t.Columns = append(t.Columns, c)
	}
	return t
}
