package jsonpath

import (
	"bytes"
	"strconv"
	"strings"
)

// Step returns the part of a path that selects a member, such as .id or ."event-id".
func Step(name []byte) string {
	if identifier.Match(name) {
		return "." + string(name)
	}
	return string(AppendQuoted([]byte("."), name))
}

// Elements returns the JSON texts in an array, and none for anything else.
func Elements(text []byte) (all [][]byte) {
	if c, from := next(text, 0); c == '[' {
		skipContainer(text, from, func(c child) { all = append(all, c.value.in(text)) })
	}
	return all
}

// Outline visits an object's members or an array's first few elements, each with its part of a path. The first object
// in an array stands for those after it.
func Outline(text []byte, visit func(step string, value []byte)) {
	const mostElements = 4

	Members(bytes.TrimSpace(text), func(name, value []byte) { visit(Step(AppendUnquoted(nil, name)), value) })
	for i, value := range Elements(text) {
		visit("["+strconv.Itoa(i)+"]", value)
		if value[0] == '{' || i+1 == mostElements {
			return
		}
	}
}

// Find returns the JSON text that p selects in another program's document, or nil. Without a wildcard it is more
// lenient than an Evaluator: the text keeps its spelling, a later syntax error does not matter, $.a.b also finds a
// member named "a.b", and open turns each value on the way into JSON.
func (p *Path) Find(doc []byte, open func([]byte) []byte) []byte {
	if p.multiple {
		found, _, _ := new(Evaluator).Text(nil, open(doc), p)
		return found
	}
	return find(doc, p.legs, open)
}

func find(doc []byte, legs []leg, open func([]byte) []byte) (found []byte) {
	if len(legs) == 0 {
		return doc
	}
	opened := bytes.TrimSpace(open(doc))

	if legs[0].kind == legElement {
		elements := [][]byte{doc} // see wraps
		if at(opened, 0, '[') {
			elements = Elements(opened)
		}
		if first, last := legs[0].bounds(int64(len(elements))); first <= last {
			return find(elements[first], legs[1:], open)
		}
		return nil
	}

	Members(opened, func(name, value []byte) {
		if rest, ok := cutName(legs, string(AppendUnquoted(nil, name))); ok && found == nil {
			found = find(value, rest, open)
		}
	})
	return found
}

// cutName removes the first legs if their names, joined by dots, are name.
func cutName(legs []leg, name string) (rest []leg, ok bool) {
	for ok = true; ok && len(legs) > 0 && legs[0].kind == legMember; legs = legs[1:] {
		if name == legs[0].name {
			return legs[1:], true
		}
		name, ok = strings.CutPrefix(name, legs[0].name+".")
	}
	return nil, false
}
