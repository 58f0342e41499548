package router

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/router/debezium"
)

// Binding holds a table's rules with their columns resolved against one version of that table. It belongs to its
// Router.
type Binding struct {
	table  *event.Table
	name   string // `schema.table`
	rules  []boundRule
	id     int    // the index of the column for Record.ID, or -1
	ignore bool   // see tableRules
	policy string // see tableRules
	doubts []Doubt
	read   []int // the columns that the rules use
	slots  int   // the number of different references in the conditions
}

// Reads reports whether the rules use a column, for a condition or for the record.
func (b *Binding) Reads(column int) bool { return column == b.id || slices.Contains(b.read, column) }

// boundRule is a rule with column indexes in place of names.
type boundRule struct {
	*rule
	when        []boundCondition
	topic       boundTemplate
	recent      recentTopics
	key         boundTemplate
	value       boundTemplate
	headers     []boundHeader
	timestamp   int // column index, or -1
	partition   int // column index, or -1
	debezium    *debezium.Bound
	cloudEvents *boundCloudEvents

	partitionKey, subject boundTemplate
}

// boundTemplate is a template with column indexes in place of names. It has no parts if the rule does not set it.
type boundTemplate struct {
	parts  []boundPart
	single bool // one column and nothing else
	bare   bool // single, and without a path or a filter
}

type boundHeader struct {
	name   string
	value  boundTemplate
	spread bool   // the header is named *, and adds one header for each member of a JSON object
	field  string // the configuration key, for errors

	normalized bool // the value is JSON as MySQL prints it
}

// RowMetadataSQL makes a server write column names into the binlog, for the sessions that start after it.
const RowMetadataSQL = "SET PERSIST binlog_row_metadata = 'FULL';"

// Bind resolves the columns of the table's rules by name, ignoring case. The Binding keeps t, which must not change,
// and is valid only for rows of this t.
//
// It returns [ErrNotWatched], a [*NamesError] if t has no column names, or every [*ColumnError] and [*KindError] of the
// table's rules, joined.
func (r *Router) Bind(t *event.Table) (*Binding, error) {
	name := TableName{Schema: t.Schema, Name: t.Name}
	rules := r.rulesFor(name, t.FoldCase)
	if rules == nil {
		return nil, fmt.Errorf("table %s: %w", name, ErrNotWatched)
	}
	if !t.HasNames {
		return nil, &NamesError{Table: name.String(), SQL: RowMetadataSQL}
	}

	b := &Binding{table: t, name: name.String(), ignore: rules.ignore, policy: rules.policy, id: idColumn(t)}
	x := &binder{table: t, printer: &r.printer, name: b.name, slots: map[string]int{}}
	for i := range rules.rules {
		bound, at := x.bind(&rules.rules[i]), len(b.rules)
		if len(bound.when) == 1 && bound.when[0].excludesTable() {
			// This rule can never match, and has no bound templates. It must not come last, because the last rule renders the
			// dead letter of an unmatched row.
			at = 0
		}
		b.rules = slices.Insert(b.rules, at, bound)
	}
	if len(x.errs) > 0 {
		return nil, &bindErrors{x.errs}
	}

	b.doubts, b.read, b.slots = x.doubts, x.read, len(x.slots)
	return b, nil
}

// idColumn returns the index of the column `id`, else of a single-column primary key, else -1.
func idColumn(t *event.Table) int {
	if i := findColumn(t, "id"); i >= 0 {
		return i
	}
	found := -1
	for i := range t.Columns {
		if t.Columns[i].PrimaryKey {
			if found >= 0 {
				return -1
			}
			found = i
		}
	}
	return found
}

// findColumn returns the index of a column, or -1. MySQL does not allow two names that differ only in case.
func findColumn(t *event.Table, name string) int {
	for i := range t.Columns {
		if strings.EqualFold(t.Columns[i].Name, name) {
			return i
		}
	}
	return -1
}

// binder resolves the column names of a table's rules. It continues after an error, so that Bind reports all errors.
type binder struct {
	table   *event.Table
	name    string
	rule    int // the index of the rule that is being bound
	errs    []error
	doubts  []Doubt
	read    []int
	slots   map[string]int // numbers the references of the conditions, by their text
	printer *value.Printer
}

func (x *binder) bind(in *rule) boundRule {
	x.rule = in.index
	out := boundRule{rule: in, timestamp: -1, partition: -1}

	errs, doubts, readBefore := x.errs, x.doubts, len(x.read)
	for _, c := range in.when {
		bound := x.condition(c)
		if bound.excludesTable() {
			// The rule does not apply to this table, so the table need not have the rule's columns. Forget any errors that
			// the earlier conditions have caused.
			x.errs = errs
			x.doubts = doubts
			out.when = []boundCondition{bound}
			out.recent.column = -1
			return out
		}
		out.when = append(out.when, bound)
	}

	if in.fixedTopic == "" {
		out.topic = x.template("topic", in.topic)
		out.recent = newRecentTopics(&out.topic)
	} else {
		x.checkConstant("topic", in.topic)
	}
	out.key = x.template("key", in.key)
	out.value = x.template("value", in.value)
	if len(in.subject.parts) > 0 || in.cloudEvents != nil && in.cloudEvents.json { // the value is read as JSON
		out.value.keepNumbersValid()
	}
	out.partitionKey = x.template("partition_key", in.partitionKey)
	out.subject = x.template(subjectField, in.subject)
	if in.cloudEvents != nil {
		out.cloudEvents = x.cloudEvents(in, out.value)
	}

	for _, h := range in.headers {
		if !x.publishes(in, &h, x.read[readBefore:]) {
			continue
		}
		bound := boundHeader{name: h.name, value: x.template(h.field, h.value), spread: h.spread, field: h.field}
		if h.spread {
			if p := bound.value.parts[0]; p.expression != nil && p.expression.displayed == nil {
				bound.normalized = !p.expression.unquote
			} else if p.column >= 0 {
				x.checkType(h.field, p.column, "only a JSON, text or binary column can be spread into headers", isDocument)
				bound.normalized = isJSON(&x.table.Columns[p.column])
			}
		}
		out.headers = append(out.headers, bound)
	}

	if in.debezium != nil {
		out.debezium = in.debezium.Bind(x.table, x, x.printer)
	}
	if in.timestamp != "" {
		out.timestamp = x.column("timestamp", in.timestamp)
		x.checkType("timestamp", out.timestamp,
			"a timestamp is a DATETIME, a TIMESTAMP or an integer of milliseconds", isTime)
	}
	if in.partition != "" {
		out.partition = x.column("partition", in.partition)
		x.checkType("partition", out.partition, "a partition is an integer", isInteger)
	}
	return out
}

func (x *binder) template(field string, in template) boundTemplate {
	x.checkConstant(field, in)
	out := boundTemplate{single: in.single()}
	for _, p := range in.parts {
		out.parts = append(out.parts, x.part(field, p))
	}
	if out.looksLikeJSON() {
		out.keepNumbersValid()
	}
	out.bare = out.single && out.parts[0].column >= 0 && out.parts[0].expression == nil
	return out
}

// Column implements [debezium.Finder].
func (x *binder) Column(field, name string) int { return x.column(field, name) }

// Unsuitable implements [debezium.Finder].
func (x *binder) Unsuitable(field string, column int, err error) {
	name := x.table.Columns[column].Name
	x.errs = append(x.errs, &KindError{Table: x.name, Rule: x.rule, Field: field, Column: name, Err: err})
}

// column returns the index of a column whose values can be decoded. Otherwise it records an error and returns -1.
func (x *binder) column(field, name string) int {
	i := findColumn(x.table, name)
	if i < 0 {
		columns := make([]string, len(x.table.Columns))
		for j := range x.table.Columns {
			columns[j] = x.table.Columns[j].Name
		}
		x.errs = append(x.errs, &ColumnError{Table: x.name, Rule: x.rule, Field: field, Column: name, Columns: columns})
		return -1
	}

	col := &x.table.Columns[i]
	err := value.Supported(col)
	if err == nil && col.Type.IsNumeric() && !x.table.HasSigns {
		// The same bytes could mean -1 or 255.
		err = errors.New("the binlog does not say whether it is unsigned")
	}
	if err != nil {
		x.Unsuitable(field, i, err)
		return -1
	}

	x.read = append(x.read, i)
	return i
}

// checkType records an error if the column has the wrong type. It ignores -1, for which binder.column has recorded one.
func (x *binder) checkType(field string, column int, wanted string, suits func(*event.Column) bool) {
	if column >= 0 && !suits(&x.table.Columns[column]) {
		x.Unsuitable(field, column, fmt.Errorf("%s, and this is %s", wanted, x.table.Columns[column].Type))
	}
}

func isJSON(c *event.Column) bool { return c.Type == event.ColumnJSON }

func isDocument(c *event.Column) bool { return isJSON(c) || isBytes(c) }

func isInteger(c *event.Column) bool {
	switch c.Type {
	case event.ColumnTiny, event.ColumnShort, event.ColumnInt24, event.ColumnLong, event.ColumnLongLong:
		return true
	}
	return false
}

func isTime(c *event.Column) bool {
	return isInteger(c) || c.Type == event.ColumnDatetime || c.Type == event.ColumnTimestamp
}

func isBytes(c *event.Column) bool {
	return c.Type.IsCharacter() && c.Type != event.ColumnVector
}

func isBinary(c *event.Column) bool { return isBytes(c) && c.Collation == event.CollationBinary }
