package jsonpath

import (
	"errors"
	"slices"

	"outbox-relay/binlog/jsonb"
)

// maxMatches bounds the result of a wildcard in bytes: ** can repeat a document once per level.
const maxMatches = 96 << 20

var (
	errInvalid  = errors.New("it is not valid JSON of at most 100 levels")
	errTooLarge = errors.New("the path matches more than 96 MiB")
)

// Evaluator applies any number of paths to the document that it has loaded. The zero value is ready. One goroutine
// uses it.
type Evaluator struct {
	binary   []byte // the document, if isBinary is set
	isBinary bool
	doc      Document // a text document, or the part of a binary one that a wildcard searches
	valid    bool     // of doc
	printed  bool     // doc is already as MySQL prints it

	path    *Path
	out     []byte
	matches int

	text    []byte  // the text of doc, if the Evaluator has printed it
	members []Value // a stack: the sorted members of the objects being visited
	visited []byte  // one bit per token and leg, if the path revisits
}

// LoadBinary loads the value of a JSON column, which must not change before Release.
func (e *Evaluator) LoadBinary(doc []byte) {
	if text, ok := jsonb.VerbatimText(doc); ok {
		e.LoadText(text)
		e.printed = true
	} else {
		e.binary, e.isBinary = doc, true
	}
}

// LoadText is LoadBinary for a document in UTF-8. All of it must be valid, whatever a path selects.
func (e *Evaluator) LoadText(doc []byte) {
	e.valid, e.printed, e.isBinary = e.doc.Parse(doc), false, false
}

// Release drops the references to the document, and the buffers too if it was large.
func (e *Evaluator) Release() {
	if max(len(e.doc.text), cap(e.text)) > maxKept {
		*e = Evaluator{}
	}
	e.doc.Release()
	e.binary, e.out = nil, nil
}

// Text applies a single path to a document in UTF-8. Its results are those of Select.
func (e *Evaluator) Text(dst, doc []byte, p *Path) (_ []byte, found bool, err error) {
	defer e.Release()
	e.LoadText(doc)
	return e.Select(dst, p)
}

// Select appends the result of p on the loaded document. found is false where MySQL returns NULL.
func (e *Evaluator) Select(dst []byte, p *Path) (_ []byte, found bool, err error) {
	if e.isBinary {
		return e.selectBinary(dst, p)
	}
	if p.descends && e.valid && !e.printed {
		// The matches of ** can contain each other, and copying them is much cheaper than printing each of them.
		e.out = e.text[:0]
		e.print(e.doc.Root())
		e.parsePrinted(e.out)
	}
	return e.evaluate(dst, p, p.legs)
}

func (e *Evaluator) selectBinary(dst []byte, p *Path) (_ []byte, found bool, err error) {
	v, legs := jsonb.Root(e.binary), p.legs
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
	text, err := v.Append(e.text[:0])
	if err != nil {
		return dst, false, err
	}
	e.parsePrinted(text)
	return e.evaluate(dst, p, legs)
}

func (e *Evaluator) parsePrinted(text []byte) {
	e.text, e.valid, e.printed = text, e.doc.Parse(text), true
}

// evaluate applies the last legs of p to e.doc.
func (e *Evaluator) evaluate(dst []byte, p *Path, legs []leg) (_ []byte, found bool, err error) {
	if !e.valid {
		return dst, false, errInvalid
	}
	if p.revisits {
		size := len(e.doc.tokens)*(len(legs)+1)/8 + 1
		e.visited = slices.Grow(e.visited[:0], size)[:size]
		clear(e.visited)
	}
	e.path, e.out, e.matches = p, dst, 0
	e.walk(e.doc.Root(), legs)
	switch {
	case e.matches == 0 || !p.multiple:
		return e.out, e.matches > 0, nil
	case len(e.out) > maxMatches:
		return dst, false, errTooLarge
	}
	return append(e.out, ']'), true, nil
}

// walk appends what the legs select from v.
func (e *Evaluator) walk(v Value, legs []leg) {
	if e.path.revisits && !e.firstVisit(v, len(legs)) {
		return
	}
	if len(legs) == 0 {
		e.match(v)
		return
	}
	l, rest, kind := &legs[0], legs[1:], v.Kind()
	switch {
	case l.kind == legDescendants:
		e.walk(v, rest)
		e.children(v, func(c Value) { e.walk(c, legs) })
	case l.kind == legMember && kind == Object:
		var last Value // of members with equal names, the last one counts
		for c := range v.Children() {
			if string(c.Name().Text()) == l.name {
				last = c
			}
		}
		if last.doc != nil {
			e.walk(last, rest)
		}
	case l.kind == legAllMembers && kind == Object:
		e.children(v, func(c Value) { e.walk(c, rest) })
	case l.kind == legMember, l.kind == legAllMembers:
	case kind == Array:
		e.walkElements(v, l, rest)
	case l.wraps():
		e.walk(v, rest)
	}
}

func (e *Evaluator) walkElements(array Value, l *leg, rest []leg) {
	first, last := l.bounds(int64(array.Len()))
	i := int64(0)
	for c := range array.Children() {
		if first <= i && i <= last {
			e.walk(c, rest)
		}
		i++
	}
}

func (e *Evaluator) firstVisit(v Value, legsLeft int) bool {
	n := legsLeft*len(e.doc.tokens) + v.index
	first := e.visited[n/8]&(1<<(n%8)) == 0
	e.visited[n/8] |= 1 << (n % 8)
	return first
}

func (e *Evaluator) match(v Value) {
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
		e.out = append(e.out, v.Raw()...)
	} else {
		e.print(v)
	}
}
