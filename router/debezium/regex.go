package debezium

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

const defaultRegex = `(?<routedByValue>.*)`

// pattern is a Java regular expression with its replacement.
type pattern struct {
	whole *regexp.Regexp // decides whether the value matches
	first *regexp.Regexp // finds what is replaced
	parts []replacePart
	all   bool // the pattern is the default one: each group is the whole value
}

// replacePart is a literal where group is -1.
type replacePart struct {
	literal string
	group   int
}

// compilePattern compiles a Java pattern. It refuses one that Go does not support or interprets differently.
func compilePattern(java string) (*pattern, error) {
	if err := sameInGo(java); err != nil {
		return nil, err
	}
	p := &pattern{all: java == defaultRegex}
	var err error
	if p.first, err = regexp.Compile(java); err == nil {
		p.whole, err = regexp.Compile(`\A(?:` + java + `)\z`)
	}
	if err != nil {
		return nil, fmt.Errorf("the pattern cannot be used here, where there is no lookaround, backreference or "+
			"possessive quantifier: %w", err)
	}
	return p, nil
}

// sameInGo returns an error for syntax that both engines accept but interpret differently.
func sameInGo(java string) error {
	inClass := false
	for i := 0; i < len(java); i++ {
		rest := java[i:]
		switch {
		case strings.HasPrefix(rest, `\Q`):
			end := strings.Index(rest, `\E`)
			if end < 0 {
				return nil
			}
			i += end + 1
		case java[i] == '\\':
			i++
		case inClass && java[i] == '[':
			return errors.New("the pattern has a character class inside a character class, which cannot be used here: " +
				"write it as one class")
		case inClass && strings.HasPrefix(rest, "&&"):
			return errors.New("the pattern has an intersection of character classes (&&), which cannot be used here: " +
				"write it as one class")
		case java[i] == '[':
			inClass = true
			if strings.HasPrefix(rest, "[^") {
				i++
			}
		case java[i] == ']':
			inClass = false
		case !inClass && strings.HasPrefix(rest, "(?") && flagged(rest[2:]):
			return errors.New("the pattern has the flag U, u, d or x, which cannot be used here")
		}
	}
	return nil
}

// flagged reports whether the text after `(?` sets a flag that Go lacks or interprets differently.
func flagged(group string) bool {
	rest := strings.TrimLeft(group, "ims-")
	return rest != "" && strings.IndexByte("Uudx", rest[0]) >= 0
}

// replaceWith parses Java's replacement syntax: $1 and ${name} are groups, and a backslash escapes the next character.
func (p *pattern) replaceWith(text string) error {
	var literal []byte
	flush := func() {
		if len(literal) > 0 {
			p.parts = append(p.parts, replacePart{string(literal), -1})
			literal = nil
		}
	}
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\' && i+1 < len(text):
			i++
			literal = append(literal, text[i])
		case c == '\\':
			return errors.New("the text ends with a backslash")
		case c != '$':
			literal = append(literal, c)
		default:
			group, length, err := p.group(text[i+1:])
			if err != nil {
				return err
			}
			flush()
			p.parts = append(p.parts, replacePart{group: group})
			i += length
		}
	}
	flush()
	return nil
}

// group parses the text after a dollar sign. It returns the group's number and the length that it read.
func (p *pattern) group(text string) (n, length int, err error) {
	if strings.HasPrefix(text, "{") {
		end := strings.IndexByte(text, '}')
		if end < 0 {
			return 0, 0, errors.New("${ without }")
		}
		name := text[1:end]
		n = p.first.SubexpIndex(name)
		if name == "" || n < 0 {
			return 0, 0, fmt.Errorf("the pattern has no group named %q", name)
		}
		return n, end + 1, nil
	}
	isDigit := func(i int) bool { return i < len(text) && text[i] >= '0' && text[i] <= '9' }
	if !isDigit(0) {
		return 0, 0, errors.New(`$ names no group: write \$ for a dollar sign`)
	}
	n, length = int(text[0]-'0'), 1
	if n > p.first.NumSubexp() {
		return 0, 0, fmt.Errorf("the pattern has no group %d", n)
	}
	// Java takes as many digits as still name a group.
	for isDigit(length) && n*10+int(text[length]-'0') <= p.first.NumSubexp() {
		n = n*10 + int(text[length]-'0')
		length++
	}
	return n, length, nil
}

// append appends v with its first match replaced if the whole of v matches, and otherwise v itself.
func (p *pattern) append(dst, v []byte) []byte {
	if p.all && plain(v) {
		for _, part := range p.parts {
			if part.group < 0 {
				dst = append(dst, part.literal...)
			} else {
				dst = append(dst, v...)
			}
		}
		return dst
	}
	if !p.whole.Match(v) {
		return append(dst, v...)
	}
	at := p.first.FindSubmatchIndex(v)
	dst = append(dst, v[:at[0]]...)
	for _, part := range p.parts {
		if part.group < 0 {
			dst = append(dst, part.literal...)
		} else if from := at[2*part.group]; from >= 0 {
			dst = append(dst, v[from:at[2*part.group+1]]...)
		}
	}
	return append(dst, v[at[1]:]...)
}

// plain reports whether v is printable ASCII, which .* certainly matches. No topic name has other bytes.
func plain(v []byte) bool {
	for _, c := range v {
		if c < ' ' || c >= 0x7f {
			return false
		}
	}
	return true
}

// topics returns a regular expression for every result of the replacement.
func (p *pattern) topics() string {
	var b strings.Builder
	b.WriteByte('^')
	for _, part := range p.parts {
		if part.group < 0 {
			b.WriteString(regexp.QuoteMeta(part.literal))
		} else {
			b.WriteString(".+")
		}
	}
	b.WriteByte('$')
	return b.String()
}
