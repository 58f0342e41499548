package router

import (
	"errors"

	"outbox-relay/binlog/value"
	"outbox-relay/internal/mysql/jsonpath"
)

// Options configure a [Router].
type Options struct {
	// Rules are in configuration order. The first rule of a table that matches a row applies.
	Rules []Rule
	// FoldCase ignores case in schema and table names. Set it if the server's lower_case_table_names is not 0.
	FoldCase bool
	// Reserved maps the topics that the relay uses itself to their purpose, such as "dead letters". No record may go to
	// one of them.
	Reserved map[string]string
	// MaxTopics bounds how many topic names are interned; beyond it names cost an allocation. 0 means 4096.
	MaxTopics int
}

// Router turns rows into records. It has caches and scratch space but no lock, so only one goroutine at a time may use
// a Router and its Bindings.
type Router struct {
	rules       []rule
	configured  []Rule                    // as configured, to recompile a pattern's rule for each table
	byName      map[TableName]*tableRules // caches the results of rulesFor
	foldCase    bool
	topics      *interner // the valid topic names that rows have produced
	reserved    map[string]string
	headerNames *interner // header names from spread columns
	subjects    *interner
	printer     value.Printer
	spreader    jsonpath.Evaluator // reformats the objects that are spread into headers
	documents   []*document        // the columns that paths read; each row reuses them
	tested      []tested           // the current row's values of the conditions' references, by slot
}

// tableRules are the rules of one table, in their order.
type tableRules struct {
	rules  []rule
	ignore bool   // rows that no rule matches are ignored
	policy string // the poison policy for such rows, if all rules agree on one
}

const (
	defaultMaxTopics = 4096
	maxHeaderNames   = 1024
	maxKeptName      = 256 // bytes; longer header names are not worth keeping
	maxKeptTables    = 2000
)

// ErrNotWatched is the error of [Router.Bind] for a table that no rule names.
var ErrNotWatched = errors.New("no rule names this table")

// New compiles the rules. Its error is a [Faults] that lists every mistake in them. Its only I/O is to read the zone
// database when a rule names a time zone.
func New(o Options) (*Router, error) {
	if o.MaxTopics <= 0 {
		o.MaxTopics = defaultMaxTopics
	}
	r := &Router{
		byName:      make(map[TableName]*tableRules),
		foldCase:    o.FoldCase,
		configured:  o.Rules,
		topics:      newInterner(o.MaxTopics),
		subjects:    newInterner(o.MaxTopics),
		reserved:    o.Reserved,
		headerNames: newInterner(maxHeaderNames),
	}

	var faults Faults
	if len(o.Rules) == 0 {
		faults = append(faults, Fault{Field: "table", Text: "missing: at least one table is needed"})
	}
	for i, in := range o.Rules {
		compiled, found := compileRule(i, in)
		faults = append(faults, found...)
		if what, taken := o.Reserved[compiled.fixedTopic]; taken {
			faults = append(faults, Fault{i, "topic", reservedText(compiled.fixedTopic, what)})
		}
		if compiled.table == (TableName{}) {
			continue // the table's name is invalid, which compileRule has reported
		}
		faults = append(faults, r.conflicts(&compiled)...)
		r.rules = append(r.rules, compiled)
	}
	if len(faults) > 0 {
		return nil, faults
	}
	return r, nil
}

// rulesFor returns the rules of a table, or nil if it has none. fold is set if the server ignores case in table names.
func (r *Router) rulesFor(name TableName, fold bool) *tableRules {
	fold = fold || r.foldCase
	key := name.key(fold)
	if t, known := r.byName[key]; known {
		return t
	}

	t := &tableRules{}
	for _, one := range r.rules {
		if !one.table.Covers(name, fold) {
			continue
		}
		if one.cloudEvents != nil && one.table.IsPattern() { // a CloudEvent's source names its table
			in := r.configured[one.index]
			in.Table = name.String()
			one, _ = compileRule(one.index, in) // cannot fail, since it compiled with the pattern
		}
		t.rules = append(t.rules, one)
	}
	if len(t.rules) == 0 {
		return nil
	}

	t.resolveUnmatched()
	if len(r.byName) >= maxKeptTables { // a pattern can match any number of tables
		clear(r.byName)
	}
	r.byName[key] = t
	return t
}

// conflicts returns the errors that arise between a rule and the earlier rules of its table.
func (r *Router) conflicts(next *rule) Faults {
	var faults Faults
	same := make([]*rule, 0, len(r.rules))
	covers := false
	for i := range r.rules {
		e := &r.rules[i]
		if i == 0 || e.table != r.rules[i-1].table { // the rules of one table usually follow each other
			covers = e.table.Covers(next.table, r.foldCase)
		}
		if covers {
			same = append(same, e)
		}
	}

	for _, e := range same {
		if e.otherwise != "" && next.otherwise != "" && e.otherwise != next.otherwise &&
			e.table.key(r.foldCase) == next.table.key(r.foldCase) {
			faults = append(faults, Fault{next.index, "otherwise",
				"differs from that of " + ruleName(e.index) + ", which names the same table"})
			break
		}
	}

	if by, yes := unreachable(next, same); yes {
		field := "table"
		if len(next.when) > 0 {
			field = "when"
		}
		faults = append(faults, Fault{next.index, field, "the rule is never used: " + ruleName(by) + " takes its rows"})
	}
	return faults
}

// resolveUnmatched decides how the table treats rows that no rule matches.
func (t *tableRules) resolveUnmatched() {
	t.policy = t.rules[0].policy
	poison := false // rules that name the table through different patterns may disagree; poison wins
	for _, r := range t.rules {
		t.ignore = t.ignore || r.otherwise == "ignore"
		poison = poison || r.otherwise == "poison"
		if r.policy != t.policy {
			t.policy = ""
		}
	}
	t.ignore = t.ignore && !poison
}

// Tables lists the tables and patterns that the rules name, each once, in the order of the rules.
func (r *Router) Tables() []TableName {
	var names []TableName
	seen := map[TableName]bool{}
	for _, one := range r.rules {
		if key := one.table.key(r.foldCase); !seen[key] {
			seen[key] = true
			names = append(names, one.table)
		}
	}
	return names
}
