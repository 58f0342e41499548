package router

import (
	"maps"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
)

// condition is one entry of when or when_not. It holds if its reference, such as a column with filters, has one of the
// values. A negated condition holds if the reference has none of them.
type condition struct {
	field   string // the configuration key, such as when.event_type
	key     string // the reference as it is written
	id      string // the same for references that differ only in the case of the column
	ref     part
	values  map[string]struct{} // may hold Null
	negated bool
}

type boundCondition struct {
	ref                boundPart
	values             map[string]struct{}
	listsNull, negated bool
}

// conditions compiles the section when or when_not.
func (c *compiler) conditions(section string, in map[string][]string) []condition {
	var out []condition
	for _, key := range slices.Sorted(maps.Keys(in)) {
		one := condition{field: section + "." + key, key: key, values: map[string]struct{}{}, negated: section != "when"}
		if key == "" {
			c.fault(section, "empty column name")
		}
		if len(in[key]) == 0 && !one.negated {
			c.fault(one.field, "no value, so the rule would match no row")
		}
		var err error
		if one.ref, err = parseBare(key); err != nil {
			if arrow.MatchString(key) {
				c.fault(one.field, "%v", err)
			}
			one.ref = part{column: key} // any text can be a column's name
		}
		one.id = strings.ToLower(one.ref.column) + one.ref.pathText + one.ref.filterText()
		if slices.ContainsFunc(out, func(o condition) bool { return o.id == one.id }) {
			c.fault(one.field, "the column is named twice, in upper and lower case")
		}
		for _, v := range in[key] {
			if _, twice := one.values[v]; twice {
				c.fault(one.field, "value %q is named twice", strings.TrimPrefix(v, "\x00"))
			}
			one.values[v] = struct{}{}
		}
		out = append(out, one)
	}
	return out
}

func (x *binder) condition(c condition) boundCondition {
	// A column whose name is the whole key takes precedence over reading the key as a path or a filter.
	if findColumn(x.table, c.key) >= 0 {
		c.ref = part{column: c.key}
	}
	out := boundCondition{ref: x.part(c.field, c.ref), values: maps.Clone(c.values), negated: c.negated}
	_, out.listsNull = c.values[Null]
	delete(out.values, Null)
	if out.ref.column < 0 {
		return out
	}

	col := &x.table.Columns[out.ref.column]
	x.checkValues(c, col)
	if isInteger(col) || col.Type == event.ColumnBit { // true and false also match 1 and 0
		for v := range c.values {
			if number := asNumber(v); number != v {
				out.values[number] = struct{}{}
			}
		}
	}
	if c.ref.plain() { // 42 also matches the 00042 of a ZEROFILL column
		for v := range c.values {
			if displayed := asDisplayed(col, asNumber(v)); displayed != "" {
				out.values[displayed] = struct{}{}
			}
		}
	}
	return out
}

// excludesTable reports whether c depends only on the table's name, as with @table, and is false for this table.
func (c *boundCondition) excludesTable() bool {
	_, listed := c.values[c.ref.literal]
	return c.ref.literal != "" && listed == c.negated
}

// match returns the first rule whose conditions all hold, or nil. If a condition cannot be evaluated, match records the
// error and returns that rule, because trying the next rule could send the row to the wrong topic.
func (w *writer) match() *boundRule {
	rules, rec := w.binding.rules, w.rec
	var last *boundPart // the reference whose text is in rec.buf
	var known, ok bool
next:
	for i := range rules {
		for j := range rules[i].when {
			c := &rules[i].when[j]
			// Consecutive rules often test the same column, which is then decoded only once.
			if last == nil || *last != c.ref {
				rec.buf, last = rec.buf[:0], &c.ref
				if known, ok = w.evaluate("when", last); !ok {
					return &rules[i]
				}
			}

			listed := c.listsNull
			if known {
				_, listed = c.values[string(rec.buf)]
			}
			if listed == c.negated {
				continue next
			}
		}
		return &rules[i]
	}
	return nil
}
