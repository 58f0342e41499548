package jsonpath

import (
	"errors"
	"math"
	"slices"

	"outbox-relay/binlog/jsonb"
)

const (
	// maxMatches bounds the result of a wildcard in bytes: ** can repeat a document once per level.
	maxMatches = 96 << 20
	// maxKept is the largest document whose buffers an Evaluator keeps.
	maxKept = 1 << 20
)

var (
	errInvalid  = errors.New("it is not valid JSON of at most 100 levels")
	errTooLarge = errors.New("the path matches more than 96 MiB")
)

// Evaluator holds the buffers for evaluating paths. The zero value is ready. One goroutine uses it.
type Evaluator struct {
	path    *Path
	doc     []byte
	printed bool // doc is already as MySQL prints it
	out     []byte
	matches int

	subtree []byte    // text of a part of a binary document
	members []child   // a stack: the sorted members of the objects being visited
	visited []byte    // one bit per offset and leg, if the path revisits
	names   [2][]byte // unescaped
}

// Binary appends the result of p on the value of a JSON column. found is false where MySQL returns NULL.
func (e *Evaluator) Binary(dst, doc []byte, p *Path) (_ []byte, found bool, err error) {
	if text, ok := jsonb.VerbatimText(doc); ok {
		return e.evaluatePrinted(dst, text, p, p.legs)
	}
	v, legs := jsonb.Root(doc), p.legs
	for ; len(legs) > 0 && legs[0].kind <= legElement; legs = legs[1:] {
		switch l := &legs[0]; {
		case l.kind == legMember:
			v, found, err = v.Member(l.name)
		case v.IsArray():
			v, found, err = v.Element(l.first)
		default:
			found = l.wraps()
		}
		if !found {
			return dst, false, err
		}
	}
	if len(legs) == 0 {
		dst, err = v.Append(dst)
		return dst, err == nil, err
	}
	if e.subtree, err = v.Append(e.subtree[:0]); err != nil {
		return dst, false, err
	}
	return e.evaluatePrinted(dst, e.subtree, p, legs)
}

// evaluatePrinted applies the last legs of p to text as MySQL prints it.
func (e *Evaluator) evaluatePrinted(dst, text []byte, p *Path, legs []leg) (_ []byte, found bool, err error) {
	e.path = p
	e.doc = text
	e.printed = true
	return e.evaluate(dst, legs)
}

// Text is Binary for a document in UTF-8. All of it must be valid, whatever the path selects.
func (e *Evaluator) Text(dst, doc []byte, p *Path) (_ []byte, found bool, err error) {
	e.path = p
	e.doc = doc
	e.printed = false
	return e.evaluate(dst, p.legs)
}

func (e *Evaluator) evaluate(dst []byte, legs []leg) (_ []byte, found bool, err error) {
	defer e.release()
	root, legs, end := e.follow(0, legs)
	_, end = next(e.doc, end)
	if end != len(e.doc) {
		return dst, false, errInvalid
	}
	if e.path.revisits {
		size := len(e.doc)*(len(legs)+1)/8 + 1
		e.visited = slices.Grow(e.visited[:0], size)[:size]
		clear(e.visited)
	}
	e.out, e.matches = dst, 0
	e.walk(root, legs)
	switch {
	case e.matches == 0 || !e.path.multiple:
		return e.out, e.matches > 0, nil
	case len(e.out) > maxMatches:
		return dst, false, errTooLarge
	}
	return append(e.out, ']'), true, nil
}

func (e *Evaluator) release() {
	if len(e.doc) > maxKept {
		*e = Evaluator{}
	}
	e.doc, e.out = nil, nil
}

// walk appends what the legs select from v, which is empty for a missing value.
func (e *Evaluator) walk(v span, legs []leg) {
	if v == (span{}) || e.path.revisits && !e.firstVisit(v, len(legs)) {
		return
	}
	if len(legs) == 0 {
		e.match(v)
		return
	}
	l, rest, opening := &legs[0], legs[1:], e.doc[v.from]
	switch {
	case l.kind == legDescendants:
		e.walk(v, rest)
		e.children(v, func(c child) { e.walk(c.value, legs) })
	case l.kind == legMember && opening == '{':
		v, rest, _ = e.follow(int(v.from), legs)
		e.walk(v, rest)
	case l.kind == legAllMembers && opening == '{':
		e.children(v, func(c child) { e.walk(c.value, rest) })
	case l.kind == legMember, l.kind == legAllMembers:
	case opening == '[':
		e.walkElements(v, l, rest)
	case l.wraps():
		e.walk(v, rest)
	}
}

func (e *Evaluator) walkElements(array span, l *leg, rest []leg) {
	length := int64(math.MaxInt64)
	if l.first < 0 || l.last < 0 {
		length = 0
		e.children(array, func(child) { length++ })
	}
	first, last := l.bounds(length)
	i := int64(0)
	e.children(array, func(c child) {
		if first <= i && i <= last {
			e.walk(c.value, rest)
		}
		i++
	})
}

func (e *Evaluator) firstVisit(v span, legsLeft int) bool {
	n := legsLeft*len(e.doc) + int(v.from)
	first := e.visited[n/8]&(1<<(n%8)) == 0
	e.visited[n/8] |= 1 << (n % 8)
	return first
}

func (e *Evaluator) match(v span) {
	e.matches++
	switch {
	case !e.path.multiple:
	case len(e.out) > maxMatches:
		return
	case e.matches == 1:
		e.out = append(e.out, '[')
	default:
		e.out = append(e.out, ", "...)
	}
	if e.printed {
		e.out = append(e.out, v.in(e.doc)...)
	} else {
		e.print(v)
	}
}

// follow applies the leading member legs to the value at from, in one pass. It returns what they select, the other
// legs, and the result of skipping the value.
func (e *Evaluator) follow(from int, legs []leg) (v span, rest []leg, end int) {
	n := 0
	for n < len(legs) && legs[n].kind == legMember {
		n++
	}
	_, from = next(e.doc, from)
	s := scanner{members: legs[:n]}
	end = s.skip(e.doc, from)
	if n == 0 {
		v = span{int32(from), int32(end)}
	} else if s.target > 0 {
		v = span{int32(s.target), int32(skipValue(e.doc, s.target))}
	}
	return v, legs[n:], end
}

// name unescapes the name of a member into one of the two buffers.
func (e *Evaluator) name(c child, buffer int) []byte {
	e.names[buffer] = AppendUnquoted(e.names[buffer][:0], c.name.in(e.doc))
	return e.names[buffer]
}
