// Package jsonpath evaluates MySQL's JSON paths on binary and text documents, with the results of JSON_EXTRACT.
//
// Its scanner also serves the other code that reads payloads, through [Document].
//
// The evaluation differs in one point: a number in a text document keeps its digits where MySQL would round it to a
// double. The package does no I/O, and an Evaluator allocates nothing once its buffers have grown.
package jsonpath

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
)

// Path is a parsed path. The zero value is $.
type Path struct {
	legs     []leg
	multiple bool // it has a wildcard or a range, so its result is an array
	descends bool // it has **
	revisits bool // it can reach one value in several ways
}

type legKind uint8

const (
	legMember      legKind = iota // .name
	legElement                    // [n]
	legAllMembers                 // .*
	legAllElements                // [*]
	legRange                      // [m to n]
	legDescendants                // **
)

type leg struct {
	kind        legKind
	name        string
	first, last int64 // inclusive; -1 is the last element
}

// bounds returns the indexes that the leg selects among n elements; none if first > last.
func (l *leg) bounds(n int64) (first, last int64) {
	first = l.first
	if first < 0 {
		first += n
	}
	last = l.last
	if last < 0 {
		last += n
	}
	return max(first, 0), min(last, n-1)
}

// wraps reports whether the leg selects a value that is not an array, as if it were an array's only element.
func (l *leg) wraps() bool {
	first, last := l.bounds(1)
	return (l.kind == legElement || l.kind == legRange) && first <= last
}

const (
	blanks       = " \t\r\n"
	indexPattern = `(\d+|last(?:\s*-\s*\d+)?)`
)

var (
	identifier = regexp.MustCompile(`^[\pL\p{Nl}$_][\pL\p{Nl}$_\p{Nd}\p{Mn}\p{Mc}\p{Pc}\x{200c}\x{200d}]*$`)
	subscript  = regexp.MustCompile(`^\[\s*(?:\*|` + indexPattern + `(?:\s+to\s+` + indexPattern + `)?)\s*\]`)
)

// Cut parses the path at the start of text and returns what follows it. Besides MySQL's delimiters, any of the
// characters in stop ends a name without quotes.
func Cut(text, stop string) (_ *Path, rest string, err error) {
	rest, ok := strings.CutPrefix(strings.TrimLeft(text, blanks), "$")
	if !ok {
		return nil, "", errors.New("a path starts with $")
	}
	p := new(Path)
	for {
		rest = strings.TrimLeft(rest, blanks)
		if !startsLeg(rest) {
			return p, rest, nil
		}
		if len(p.legs) == maxDepth {
			return nil, "", fmt.Errorf("a path has at most %d steps", maxDepth)
		}
		var l leg
		switch rest[0] {
		case '.':
			l, rest, err = cutMember(strings.TrimLeft(rest[1:], blanks), stop)
		case '[':
			l, rest, err = cutSubscript(rest)
		default:
			l.kind, rest = legDescendants, strings.TrimPrefix(rest, "**")
			if strings.HasPrefix(rest, "*") || !startsLeg(strings.TrimLeft(rest, blanks)) {
				err = errors.New("a wildcard is .*, [*], or ** before a member or an index")
			}
		}
		if err != nil {
			return nil, "", err
		}
		p.legs = append(p.legs, l)
		p.multiple = p.multiple || l.kind > legElement
		p.revisits = p.revisits || p.descends && (l.kind == legDescendants || l.wraps())
		p.descends = p.descends || l.kind == legDescendants
	}
}

func startsLeg(text string) bool { return text != "" && strings.Contains(".[*", text[:1]) }

func cutMember(text, stop string) (_ leg, rest string, err error) {
	if rest, all := strings.CutPrefix(text, "*"); all {
		return leg{kind: legAllMembers}, rest, nil
	}
	if strings.HasPrefix(text, `"`) {
		end := skipString([]byte(text), 0)
		if end < 0 {
			return leg{}, "", errors.New("a quoted name is not a valid JSON string")
		}
		return leg{name: string(AppendUnquoted(nil, []byte(text[:end])))}, text[end:], nil
	}
	end := strings.IndexAny(text+".", ".[*"+blanks+stop)
	switch name := text[:end]; {
	case name == "":
		return leg{}, "", errors.New("a name is missing after a dot")
	case !identifier.MatchString(name):
		return leg{}, "", fmt.Errorf("write the name in double quotes: .%q", name)
	default:
		return leg{name: name}, text[end:], nil
	}
}

func cutSubscript(text string) (l leg, rest string, err error) {
	m := subscript.FindStringSubmatch(text)
	if m == nil {
		return leg{}, "", errors.New("an index is [N], [last], [last-N], [M to N] or [*]")
	}
	rest = text[len(m[0]):]
	if m[1] == "" {
		return leg{kind: legAllElements, last: math.MaxUint32}, rest, nil
	}
	if l.first, err = parseIndex(m[1]); err != nil || m[2] == "" {
		return leg{kind: legElement, first: l.first, last: l.first}, rest, err
	}
	l.kind = legRange
	if l.last, err = parseIndex(m[2]); err == nil && (l.first < 0) == (l.last < 0) && l.first > l.last {
		err = fmt.Errorf("the range %s ends before it starts", m[0])
	}
	return l, rest, err
}

func parseIndex(text string) (int64, error) {
	digits, fromEnd := strings.CutPrefix(text, "last")
	n, err := strconv.ParseUint("0"+strings.TrimLeft(digits, "-"+blanks), 10, 32)
	switch {
	case err != nil:
		return 0, fmt.Errorf("the index %s is too large", text)
	case fromEnd:
		return -1 - int64(n), nil
	}
	return int64(n), nil
}
