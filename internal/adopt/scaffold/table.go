package scaffold

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/naming"
	"outbox-relay/router"
)

// table is what is known of one table, and the rule that is being built for it.
type table struct {
	described *catalog.Table
	columns   []event.Column
	samples   map[*event.Column][]string // some values that are not empty; of a status, distinct ones
	starts    map[*event.Column]string   // the first characters of sampled values, if the table has rows

	autoIncrement     string // the name of that column, if there is one
	omittable         []int  // the columns that the binlog may lack
	emptyPartitionKey bool   // a sampled row has an empty text in the column partition_key
	clocks            clocks // the zero value unless a DATETIME delays the rows

	rule     config.Table
	routes   Routes
	notes    []string
	steps    []string // what the user must still do
	warnings []string // what the user must know, although the rule works
	isQueue  bool     // its framework deletes the rows that it has sent

	cleanupNotes []string // for a rule without a cleanup

	hasRecords bool           // the old sender's will be read
	recorded   Recorded       // what they show of its status
	guesses    []guessed      // among notes and steps
	proved     []config.Table // the rules that replace rule

	pending   string   // the user's condition of unsent rows
	mayRetry  []string // without one, the conditions of failed attempts that no dated row meets yet
	unrelated []string // the columns that are named like a status, but are NULL in sent rows

	snapshotRows rowCount // existing rows that the first start publishes
	omittedRows  rowCount // existing rows that it leaves out, although they may be unsent
}

// facts returns the definition of one of the table's columns.
func (t *table) facts(c *event.Column) *catalog.Column { return t.described.Column(c.Name) }

// ask adds a step for the user, so that init exits with 1.
func (t *table) ask(format string, args ...any) {
	t.steps = append(t.steps, t.step(format, args...))
}

func (t *table) warn(format string, args ...any) {
	t.warnings = append(t.warnings, fmt.Sprintf(format, args...))
}

func (t *table) step(format string, args ...any) string {
	return fmt.Sprintf("table %s: ", t.rule.Table) + fmt.Sprintf(format, args...)
}

func (t *table) note(format string, args ...any) {
	t.notes = append(t.notes, fmt.Sprintf(format, args...))
}

func (t *table) quotedName() string {
	return sqlname.Quote(t.rule.Table.Schema) + "." + sqlname.Quote(t.rule.Table.Table)
}

// find returns the column with the first of the space-separated names, in any case and spelling, or nil.
func (t *table) find(names string) *event.Column {
	for name := range strings.FieldsSeq(names) {
		named := func(c event.Column) bool { return naming.Fold(c.Name) == naming.Fold(name) }
		if i := slices.IndexFunc(t.columns, named); i >= 0 {
			return &t.columns[i]
		}
	}
	return nil
}

// findPrefixed is find that also accepts names such as msg_key for key.
func (t *table) findPrefixed(names string) *event.Column {
	found := t.find(names)
	for _, prefix := range []string{"msg", "message", "event", "kafka", "record", "outbox"} {
		found = cmp.Or(found, t.find(prefix+strings.ReplaceAll(names, " ", " "+prefix)))
	}
	return found
}

// all returns the columns that fit.
func (t *table) all(fits func(*event.Column) bool) (found []*event.Column) {
	for i := range t.columns {
		if c := &t.columns[i]; fits(c) {
			found = append(found, c)
		}
	}
	return found
}

// only returns the one column that fits, or nil.
func (t *table) only(fits func(*event.Column) bool) *event.Column {
	if found := t.all(fits); len(found) == 1 {
		return found[0]
	}
	return nil
}

func isNamed(c *event.Column, names string) bool { return naming.Among(c.Name, names) }

func names(columns []*event.Column) string {
	return quote.Join(columns, ", ", func(c *event.Column) string { return c.Name })
}

func isDocument(c *event.Column) bool { return c != nil && (c.IsJSON() || c.Type.IsCharacter()) }

var plainName = regexp.MustCompile(`^[A-Za-z_]\w*$`)

// operand returns the name of a column as a template needs it.
func operand(c *event.Column) string {
	if plainName.MatchString(c.Name) {
		return c.Name
	}
	return sqlname.Quote(c.Name)
}

// readable is operand with a filter for a binary UUID.
func readable(c *event.Column) string {
	if isBinaryUUID(c) {
		return operand(c) + "|uuid"
	}
	return operand(c)
}

func (t *table) header(name string, c *event.Column) {
	if c != nil {
		t.rule.Headers = append(t.rule.Headers, config.Header{Name: name, Value: "{" + readable(c) + "}"})
	}
}

// spreadHeaders spreads the table's header column, if it has one and the samples allow it.
func (t *table) spreadHeaders() {
	c := t.headers()
	if !isDocument(c) {
		return
	}
	for _, text := range t.samples[c] {
		if text != "[]" && json.Unmarshal([]byte(text), new(map[string]json.RawMessage)) != nil {
			t.assume(aboutRule, "Column %s does not hold JSON objects, so it becomes one header.", c.Name)
			t.header(c.Name, c)
			return
		}
	}
	if !t.presetSpreads(c) {
		t.header("*", c)
	}
}

// presetSpreads reports whether the rule's preset publishes the members of a column without being asked to.
func (t *table) presetSpreads(c *event.Column) bool {
	return t.rule.Preset == config.PresetOutbox && len(t.proved) == 0 && router.IsHeadersColumn(c)
}
