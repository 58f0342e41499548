package pendingrows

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

// filter lets the server leave out rows that the rules ignore. It may pass more rows than the rules match, for example
// in another letter case, so the router still decides.
type filter struct {
	condition string   // empty if every row passes
	columns   []string // those that every rule tests, so that an index on them helps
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
		if len(tests) == 0 {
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

// notIgnored returns a condition that leaves out the rows which the rules certainly ignore. Unlike the filter it
// covers when_not and NULL, for which no index helps.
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

// exactTests returns those of a rule's conditions that the server can test as the router does, byte for byte.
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
	plainText    = regexp.MustCompile(`^[ -~]*$`) // any character set can take it
	plainInteger = regexp.MustCompile(`^-?\d+$`)
	integerTypes = []event.ColumnType{
		event.ColumnTiny, event.ColumnShort, event.ColumnInt24, event.ColumnLong, event.ColumnLongLong,
	}
)

// literals returns the values as SQL, if the server finds equal whatever the router does. c may be nil.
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
