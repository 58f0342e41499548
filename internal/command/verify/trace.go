package verify

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/IBM/sarama"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/command/outboxread"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

const (
	maxTraced = 2000    // rows or records with one id
	maxShown  = 4 << 10 // bytes of a value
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
// goes on to the consumer groups of each record.
func (v *Verifier) Trace(ctx context.Context, s outboxread.Selection) (*Trace, error) {
	trace, err := v.traceToKafka(ctx, s)
	if err == nil {
		v.addConsumers(ctx, trace)
	}
	return trace, err
}

func (v *Verifier) traceToKafka(ctx context.Context, s outboxread.Selection) (*Trace, error) {
	trace := new(Trace)
	var rules []map[rulehistory.PeriodSet]tracedRule // of each row, by form
	onRow := func(row *outboxread.Row, d *description) error {
		trace.Rows = append(trace.Rows, traced(row))
		rules = append(rules, tracedRules(d))
		if len(trace.Rows) > maxTraced {
			return fmt.Errorf(`more than %d rows match; use "outbox-relay verify --where"`, maxTraced)
		}
		return nil
	}
	report, err := compareNormalizing(ctx, func() *run {
		trace.Rows, rules = []TracedRow{}, nil
		r := v.newRun(Request{Selection: s, From: FromAuto, List: Statuses()})
		r.onRow = onRow
		return r
	})
	if err != nil {
		return nil, err
	}
	defer report.Close()
	trace.Notes = report.Notes
	if len(trace.Rows) == 0 {
		trace.Records, err = v.searchTopics(ctx, s)
		return trace, err
	}
	return trace, report.findings.each(ctx, func(e *entry) error {
		row, rule := &trace.Rows[e.seq-1], rules[e.seq-1][e.periods]
		row.Finding = report.run.finding(e)
		row.Rule, row.Key = rule.name, rule.key
		return nil
	}, nil)
}

// tracedRule is the part of a TracedRow that depends on its form.
type tracedRule struct {
	name string
	key  *string
}

func tracedRules(d *description) map[rulehistory.PeriodSet]tracedRule {
	rules := map[rulehistory.PeriodSet]tracedRule{}
	for _, f := range append([]form{d.form}, d.others...) {
		var rule tracedRule
		if f.matched {
			rule.name = fmt.Sprintf("tables[%d]", f.rec.Rule)
		}
		if f.matched && f.has(earlierRules) {
			rule.name += " of an earlier configuration"
		}
		if f.rec.Key != nil {
			rule.key = shown(f.rec.Key)
		}
		rules[f.periods] = rule
	}
	return rules
}

func shown(text []byte) *string { return new(string(text[:min(len(text), maxShown)])) }

func traced(row *outboxread.Row) TracedRow {
	t := TracedRow{From: FromTable}
	if row.FromBinlog {
		t.From = FromBinlog
	}
	for i, cell := range row.Cells {
		c := Column{Name: row.Table.Columns[i].Name}
		if text := row.AppendText(nil, i); cell.State != event.CellNull {
			c.Value = shown(text)
			c.Truncated = len(text) > maxShown || cell.State != event.CellValue
		}
		t.Columns = append(t.Columns, c)
	}
	return t
}

func (v *Verifier) searchTopics(ctx context.Context, s outboxread.Selection) (found []TracedRecord, err error) {
	topics, err := v.Cluster.Topics()
	if err != nil {
		return nil, err
	}
	headers, uses := v.IDHeaders, v.Rows.Router.Topics()
	if s.IDColumn != "" {
		headers = []string{s.IDColumn}
	}
	hasID := func(h *sarama.RecordHeader) bool {
		return string(h.Value) == s.ID && slices.Contains(headers, string(h.Key))
	}
	for _, name := range slices.Sorted(slices.Values(topics)) {
		if strings.HasPrefix(name, "__") ||
			!slices.ContainsFunc(uses, func(u router.TopicUse) bool { return u.Matches(name) }) {
			continue
		}
		v.Progress.Begin("searching topic " + name)
		partitions, err := v.Cluster.Partitions(ctx, name)
		if err != nil {
			return nil, err
		}
		parts, err := v.offsetsSince(ctx, map[string]int32{name: partitions}, s.Since.UnixMilli())(name)
		if err != nil {
			return nil, err
		}
		for n := range partitions {
			p := parts[n]
			err = v.Cluster.Read(ctx, name, n, p.from, p.end, func(m *sarama.ConsumerMessage) error {
				v.Progress.Count()
				if len(found) < maxTraced && slices.ContainsFunc(m.Headers, hasID) {
					found = append(found, TracedRecord{Location: Location{name, n, m.Offset}})
				}
				return nil
			})
			if err != nil {
				return nil, err
			}
		}
	}
	return found, nil
}
