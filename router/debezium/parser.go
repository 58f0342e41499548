package debezium

import (
	"math"
	"strconv"

	"outbox-relay/internal/mysql/jsonpath"
)

// Limits of Jackson. A document beyond them is not expanded.
const (
	maxNumber = 1000
	maxDepth  = 1000
	maxName   = 50_000
)

// maxNodes bounds the memory of one document to about 150 MiB. A document with more values is not expanded, although
// Debezium would try.
const maxNodes = 1 << 20

// parser reads JSON as Jackson does, from text that starts with a brace or a bracket. It ignores text after the
// document.
type parser struct {
	doc       jsonpath.Document
	nodes     arena[node]
	count     int // of the document's nodes
	inference inference
}

// forget ends the use of what expand has returned, and drops the references to the text.
func (p *parser) forget() {
	p.doc.Release()
	p.nodes.reset()
	p.inference.schemas.reset()
	p.inference.fields.reset()
}

// expand parses a payload and infers its schema. root is nil if the payload is to be published unchanged: it is not a
// valid document, or Kafka Connect's schemas cannot describe it. An array is returned only if it is empty.
func (p *parser) expand(text []byte, keepNull bool) (root *node, s *schema) {
	if len(text) == 0 || text[0] != '{' && text[0] != '[' || p.doc.ParsePrefix(text, maxDepth) < 0 {
		return nil, nil
	}
	root, p.count = &p.nodes.take(1)[0], 1
	if !p.read(root, p.doc.Root()) {
		return nil, nil
	}
	if root.kind == nodeArray {
		if len(root.members) > 0 {
			return nil, nil
		}
		return root, nil
	}
	in := &p.inference
	in.keepNull, in.budget = keepNull, 1<<20+4*len(text)
	s, ok := in.schemaOf(root)
	if !ok || !in.fits(root, s) {
		return nil, nil
	}
	return root, s
}

// read fills an empty node, and reports whether the value is within the limits.
func (p *parser) read(n *node, v jsonpath.Value) bool {
	switch v.Kind() {
	case jsonpath.Object:
		n.kind = nodeObject
		return p.readMembers(n, v)
	case jsonpath.Array:
		n.kind = nodeArray
		return p.readMembers(n, v)
	case jsonpath.Number:
		return n.readNumber(v.Raw())
	case jsonpath.String:
		n.kind, n.text = nodeString, v.Text()
	case jsonpath.True:
		n.kind, n.integer = nodeBool, 1
	case jsonpath.False:
		n.kind = nodeBool
	case jsonpath.Null:
		n.kind = nodeNull
	}
	return true
}

// readMembers reads the children of an object or array. A repeated name keeps its first position and its last value.
func (p *parser) readMembers(n *node, v jsonpath.Value) bool {
	length := v.Len()
	p.count += length
	if p.count > maxNodes {
		return false
	}
	n.members = p.nodes.take(length)[:0]
	var known memberIndex
	for child := range v.Children() {
		var name []byte
		at := -1
		if n.kind == nodeObject {
			name = child.Name().Text()
			at = known.find(n.members, name)
		}
		if at < 0 {
			at, n.members = len(n.members), n.members[:len(n.members)+1]
		} else {
			n.members[at] = node{}
		}
		n.members[at].name = name
		if len(name) > maxName || !p.read(&n.members[at], child) {
			return false
		}
	}
	return true
}

// memberIndex finds the members of a growing object. It switches to a map once there are many.
type memberIndex struct{ byName map[string]int }

func (p *memberIndex) find(members []node, name []byte) int {
	const few = 16
	if len(members) <= few {
		for i := range members {
			if string(members[i].name) == string(name) {
				return i
			}
		}
		return -1
	}
	if p.byName == nil {
		p.byName = make(map[string]int, 2*few)
	}
	for i := len(p.byName); i < len(members); i++ {
		p.byName[string(members[i].name)] = i
	}
	if i, ok := p.byName[string(name)]; ok {
		return i
	}
	return -1
}

// readNumber fills an empty node, and reports whether Jackson accepts the number.
func (n *node) readNumber(text []byte) bool {
	digits, whole := 0, true
	for _, c := range text {
		if c >= '0' && c <= '9' {
			digits++
		} else if c != '-' {
			whole = false
		}
	}
	if digits > maxNumber {
		return false
	}

	var err error
	if !whole {
		n.kind = nodeDouble
		n.double, err = strconv.ParseFloat(string(text), 64)
		return err == nil
	}
	switch n.integer, err = strconv.ParseInt(string(text), 10, 64); {
	case err != nil:
		n.kind = nodeBig
	case n.integer >= math.MinInt32 && n.integer <= math.MaxInt32:
		n.kind = nodeInt
	default:
		n.kind = nodeLong
	}
	return true
}
