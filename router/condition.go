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
	slot               int // the same for all of the table's conditions on this reference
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
	if _, numbered := x.slots[c.key]; !numbered {
		x.slots[c.key] = len(x.slots)
	}
	out := boundCondition{
		ref: x.part(c.field, c.ref), slot: x.slots[c.key], values: maps.Clone(c.values), negated: c.negated,
	}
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

// tested is the value of a reference in the current row. It is evaluated for the first condition that needs it.
type tested struct {
	evaluated bool
	text      span // in rec.buf
}

// match returns the first rule whose conditions all hold, or nil. If a condition cannot be evaluated, match records the
// error and returns that rule, because trying the next rule could send the row to the wrong topic.
func (w *writer) match() *boundRule {
	rules, rec := w.binding.rules, w.rec
	slots := slices.Grow(w.router.tested[:0], w.binding.slots)[:w.binding.slots]
	w.router.tested = slots
	clear(slots)
next:
	for i := range rules {
		for j := range rules[i].when {
			c := &rules[i].when[j]
			v := &slots[c.slot]
			if !v.evaluated {
				from := len(rec.buf)
				known, ok := w.evaluate("when", &c.ref)
				if !ok {
					return &rules[i]
				}
				*v = tested{evaluated: true, text: span{from: from, to: len(rec.buf), null: !known}}
			}

			listed := c.listsNull
			if !v.text.null {
				_, listed = c.values[string(rec.buf[v.text.from:v.text.to])]
			}
			if listed == c.negated {
				continue next
			}
		}
		return &rules[i]
	}
	return nil
}
