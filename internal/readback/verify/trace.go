package verify

import (
	"context"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rulehistory"
)

// This file implements the trace command, which answers the question "what happened to the event with this id?". A
// trace is an ordinary comparison of rows with Kafka, limited to the rows with that id. A comparison keeps only hashes
// of its rows, so the trace saves each row's values as the row is read, and afterwards combines them with the row's
// finding.
//
// The user rarely knows which kind of id they have. The trace tries the row's id and the event's id, then the rule's
// key, and last the headers and keys of the records in Kafka.

const (
	maxTraced     = 2000    // the most rows or records that one trace shows
	maxShownBytes = 4 << 10 // the length at which a key or a column's value is cut off
)

// Trace is everything that was found out about an id.
type Trace struct {
	Rows []TracedRow `json:"rows"`
	// Records are the records that have the id in a header or as their key. They are searched for only if no row has it.
	Records []TracedRecord `json:"records,omitempty"`
	Notes   []string       `json:"notes,omitempty"`
	// Incomplete is set if the id may belong to rows that could not be searched. Notes then has the reason.
	Incomplete bool `json:"incomplete"`
	// NoColumn is set if no table has any of the columns that were to be searched.
	NoColumn bool `json:"-"`
}

// TraceRequest says what to trace.
type TraceRequest struct {
	outboxread.Selection

	// Unless Selection.IDColumn is set, the id may also be in one of EventIDColumns, or else in one of KeyColumns.
	EventIDColumns, KeyColumns []string
	// CountsCopies reads on after the first record of each row, which is slower but counts its duplicates.
	CountsCopies bool
}

// TracedRow is a row with its values and its finding.
type TracedRow struct {
	Finding

	MatchedBy string    `json:"matched_by,omitempty"` // the column that has the id, unless it is the row's id
	Committed time.Time `json:"committed,omitzero"`   // zero unless the row's INSERT was read from the binlog

	From    From     `json:"from"` // whether the values are from the table or from the binlog
	Columns []Column `json:"columns"`
	Rule    string   `json:"rule,omitempty"` // the rule that matches the row, such as tables[0]
	Key     *string  `json:"key"`            // the key of the row's record; nil for a null key

	Consumers []Consumer `json:"consumers,omitempty"`
}

// TracedRecord is a record whose row is in neither a table nor the binlog.
type TracedRecord struct {
	Location

	IsKey     bool       `json:"is_key,omitempty"` // the id is the record's key, and is in none of its id headers
	Consumers []Consumer `json:"consumers,omitempty"`
}

// Column is one value of a row. Value is nil for NULL.
type Column struct {
	Name      string  `json:"name"`
	Value     *string `json:"value"`
	Truncated bool    `json:"truncated,omitempty"`
}

// Trace looks for the rows with q.ID in the tables and the binlog, and if there are none, for records with that id in
// the rules' topics. For each record that it finds, it also reports the progress of the consumer groups.
func (v *Verifier) Trace(ctx context.Context, q TraceRequest) (*Trace, error) {
	request := Request{
		Selection: q.Selection, From: FromAuto, ListedStatuses: Statuses(),
		StopsAtFirstRecord: !q.CountsCopies, GuessesColumn: q.IDColumn == "",
	}
	if request.GuessesColumn {
		request.OtherIDColumns = q.EventIDColumns
	}
	trace, err := v.traceRows(ctx, request)

	if err == nil && len(trace.Rows) == 0 && request.GuessesColumn && len(q.KeyColumns) > 0 {
		byID := trace
		request.IDColumn, request.OtherIDColumns = q.KeyColumns[0], q.KeyColumns[1:]
		if trace, err = v.traceRows(ctx, request); err == nil {
			trace.Notes, trace.NoColumn = union(byID.Notes, trace.Notes), byID.NoColumn && trace.NoColumn
			trace.Incomplete = trace.Incomplete || byID.Incomplete && len(trace.Rows) == 0
		}
	}

	if err == nil && len(trace.Rows) == 0 && !trace.NoColumn {
		trace.Records, err = v.recordsWithID(ctx, q.Selection)
		// An event's own record settles the question. A key may have further rows that were not published.
		trace.Incomplete = trace.Incomplete && (len(trace.Records) == 0 || trace.Records[0].IsKey)
	}
	if err != nil {
		return nil, err
	}

	v.addConsumers(ctx, trace)
	return trace, nil
}

// tracedVersion identifies one version of a row. A row in a table and its INSERT have the same version, unless the row
// has changed. content is the hash of the row's expected record.
type tracedVersion struct {
	table   int32
	id      string
	content uint64
}

// traceRows compares the rows that have the id in the request's columns with Kafka.
func (v *Verifier) traceRows(ctx context.Context, q Request) (*Trace, error) {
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
			shown.MatchedBy = q.IDColumns()[q.MatchingColumn(row)]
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
		r := v.newRun(q)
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
	if since := report.BinlogSince; len(read) > 0 && q.IDColumn != "" && since.After(q.Since) {
		trace.Notes = append(trace.Notes,
			"deleted rows are shown only since "+quote.UTC(since)+", when the binlog begins")
	}

	// An id names one row, so the searches that were left out do not matter once that row is found. For a key, the binlog
	// makes up for them, as far as it goes back.
	search := &report.run.source.search
	trace.NoColumn = search.foundNoColumn()
	if len(read) == 0 || q.IDColumn != "" {
		trace.Notes = append(trace.Notes, search.skipped...)
		trace.Incomplete = len(search.skipped) > 0 && (len(read) == 0 || report.BinlogSince.IsZero()) ||
			report.Incomplete && len(read) == 0
	}

	hasRowID := slices.ContainsFunc(read, func(row TracedRow) bool { return row.MatchedBy == "" })
	return trace, report.findings.each(ctx, func(e *entry) error {
		// e.seq numbers the rows in the order of reading, from 1. A row and its INSERT share one finding. e.periods
		// identifies the expected record that the comparison has chosen for the row.
		row, rule := read[e.seq-1], rules[e.seq-1][e.periods]
		if hasRowID && row.MatchedBy != "" { // the row's id takes precedence over another row's idempotency key
			return nil
		}
		if e.commitMillis > 0 {
			row.Committed = time.UnixMilli(e.commitMillis).UTC()
		}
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
