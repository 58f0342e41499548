package poll

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// filter is a condition with which the server leaves out rows that the rules ignore. Those rows stay pending forever,
// so every scan would otherwise read them. The filter may pass more rows than the rules match, for example under a
// case-insensitive collation, so the router still decides.
type filter struct {
	condition string   // empty if every row passes
	columns   []string // the columns that every rule tests, so that an index on them helps
}

func newFilter(s Settings, columns []event.Column) (f filter) {
	if !s.Ignores {
		return filter{}
	}

	var rules []string
	for i, rule := range s.Rules {
		var tests, tested []string
		for _, name := range slices.Sorted(maps.Keys(rule.When)) {
			c := findColumn(columns, name)
			if values, ok := literals(c, rule.When[name]); ok {
				tests = append(tests, quoted(c)+" IN ("+values+")")
				tested = append(tested, c.Name)
			}
		}
		if len(tests) == 0 { // as far as the server can tell, this rule may match any row
			return filter{}
		}
		rules = append(rules, strings.Join(tests, " AND "))
		if i == 0 {
			f.columns = tested
		}
		f.columns = slices.DeleteFunc(f.columns, func(name string) bool { return !slices.Contains(tested, name) })
	}
	f.condition = "(" + strings.Join(rules, " OR ") + ")"
	return f
}

// notIgnored returns a condition that leaves out the rows which the rules certainly ignore. Unlike a filter, it
// compares exactly and covers when_not and NULL, but it cannot use an index.
func notIgnored(s Settings, columns []event.Column) string {
	if !s.Ignores || len(s.Rules) == 0 {
		return "TRUE"
	}
	var rules []string
	for _, rule := range s.Rules {
		tests := slices.Concat([]string{"TRUE"},
			exactTests(columns, rule.When, "IS TRUE"), exactTests(columns, rule.WhenNot, "IS NOT TRUE"))
		rules = append(rules, strings.Join(tests, " AND "))
	}
	return "(" + strings.Join(rules, " OR ") + ")"
}

// exactTests returns SQL for those of a rule's conditions that the server can test as the router does, byte for byte.
// outcome is appended to each test, and is "IS TRUE" or "IS NOT TRUE".
func exactTests(columns []event.Column, conditions map[string][]string, outcome string) (tests []string) {
	for _, name := range slices.Sorted(maps.Keys(conditions)) {
		c := findColumn(columns, name)
		values := slices.DeleteFunc(slices.Clone(conditions[name]), func(v string) bool { return v == router.Null })
		list, ok := literals(c, values)
		if !ok {
			continue
		}

		value := quoted(c)
		if !slices.Contains(integerTypes, c.Type) {
			value = "CAST(CONVERT(" + value + " USING utf8mb4) AS BINARY)"
		}
		test := value + " IN (" + cmp.Or(list, "NULL") + ")"
		if len(values) < len(conditions[name]) {
			test += " OR " + quoted(c) + " IS NULL"
		}
		tests = append(tests, "("+test+") "+outcome)
	}
	return tests
}

var (
	plainText    = regexp.MustCompile(`^[ -~]*$`) // printable ASCII, which every character set can represent
	plainInteger = regexp.MustCompile(`^-?\d+$`)
	integerTypes = []event.ColumnType{
		event.ColumnTiny, event.ColumnShort, event.ColumnInt24, event.ColumnLong, event.ColumnLongLong,
	}
)

// literals returns the values as a list of SQL literals. It reports false if c is nil, or if the server might not match
// a value that the router would match.
func literals(c *event.Column, values []string) (string, bool) {
	if c == nil {
		return "", false
	}

	text := c.Type == event.ColumnEnum || outbox.TextCapacity(c) > 0 && c.Collation != event.CollationBinary
	var list []string
	for _, v := range values {
		switch {
		case text && plainText.MatchString(v):
			list = append(list, fmt.Sprintf("_utf8mb4 x'%x'", v))
		case slices.Contains(integerTypes, c.Type) && plainInteger.MatchString(v):
			list = append(list, v)
		default:
			return "", false
		}
	}
	return strings.Join(list, ", "), true
}
