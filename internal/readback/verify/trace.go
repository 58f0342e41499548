package verify

import (
	"context"
	"fmt"
	"slices"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
)

const (
	maxTraced     = 2000    // rows or records with one id
	maxShownBytes = 4 << 10 // bytes of a value
)

// Trace is what is known about an id.
type Trace struct {
	Rows []TracedRow `json:"rows"`
	// Records carry the id in a header. They are searched only if no row has it.
	Records []TracedRecord `json:"records,omitempty"`
	Notes   []string       `json:"notes,omitempty"`
}

// TracedRow is a row and what has become of it.
type TracedRow struct {
	Finding

	From    From     `json:"from"`
	Columns []Column `json:"columns"`
	Rule    string   `json:"rule,omitempty"` // such as tables[0]
	Key     *string  `json:"key"`

	Consumers []Consumer `json:"consumers,omitempty"`
}

// TracedRecord is a record whose row is gone.
type TracedRecord struct {
	Location

	Consumers []Consumer `json:"consumers,omitempty"`
}

// Column is one value of a row.
type Column struct {
	Name      string  `json:"name"`
	Value     *string `json:"value"`
	Truncated bool    `json:"truncated,omitempty"`
}

// Trace follows the rows with s.ID. It searches the tables, then the binlog, then the rules' topics. It
// goes on to the consumer groups of each record. Unless it counts their copies, it stops at each row's first record.
func (v *Verifier) Trace(ctx context.Context, s outboxread.Selection, countCopies bool) (*Trace, error) {
	trace, err := v.traceToKafka(ctx, s, countCopies)
	if err == nil {
		v.addConsumers(ctx, trace)
	}
	return trace, err
}

// tracedVersion tells the rows of a trace apart. An unchanged row has that of its INSERT.
type tracedVersion struct {
	table   int32
	id      string
	content uint64
}

func (v *Verifier) traceToKafka(ctx context.Context, s outboxread.Selection, countCopies bool) (*Trace, error) {
	trace := new(Trace)
	var read []TracedRow
	var rules []map[rulehistory.PeriodSet]tracedRule // of each row, by form
	inTable := map[tracedVersion]TracedRow{}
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
		if len(inTable) > maxTraced || len(read) > len(inTable)+maxTraced {
			return fmt.Errorf(`more than %d rows match; add --since, or use "outbox-relay verify --where"`, maxTraced)
		}
		return nil
	}
	report, err := compareNormalizing(ctx, func() *run {
		trace.Rows, read, rules = []TracedRow{}, nil, nil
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
	if since := report.BinlogSince; len(read) > 0 && s.IDColumn != "" && since.After(s.Since) {
		trace.Notes = append(trace.Notes, "deleted rows are shown only since "+formatTime(since)+", when the binlog begins")
	}
	if len(read) == 0 {
		trace.Records, err = v.recordsWithID(ctx, s)
		return trace, err
	}
	return trace, report.findings.each(ctx, func(e *entry) error {
		row, rule := read[e.seq-1], rules[e.seq-1][e.periods] // a row and its INSERT have one finding
		row.Finding = report.run.newFinding(e)
		row.Rule, row.Key = rule.name, rule.key
		trace.Rows = append(trace.Rows, row)
		return nil
	}, nil)
}

// mayHaveUnreadCopies reports whether a search has stopped before the end of a partition in which it has read.
func (t *topic) mayHaveUnreadCopies() bool {
	return slices.ContainsFunc(t.partitions, func(p partition) bool {
		return len(p.offsetsRead) > 0 && !isEmptyRange(p.offsetsRead.firstMissingRange(p.offsetsRead[0].From, p.end))
	})
}

// tracedRule is the part of a TracedRow that depends on its form.
type tracedRule struct {
	name string
	key  *string
}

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
		rules[f.periods] = rule
	}
	return rules
}

func truncateForDisplay(text []byte) *string {
	return new(string(text[:min(len(text), maxShownBytes)]))
}

func newTracedRow(row *outboxread.Row) TracedRow {
	t := TracedRow{From: FromTable}
	if row.FromBinlog {
		t.From = FromBinlog
	}
	for i, cell := range row.Cells {
		c := Column{Name: row.Table.Columns[i].Name}
		if text := row.AppendText(nil, i); cell.State != event.CellNull {
			c.Value = truncateForDisplay(text)
			c.Truncated = len(text) > maxShownBytes || cell.State != event.CellValue
		}
		t.Columns = append(t.Columns, c)
	}
	return t
}
