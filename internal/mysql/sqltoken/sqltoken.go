// Package sqltoken splits a MySQL statement into tokens. It knows quotes and comments, and no grammar.
package sqltoken

import (
	"bytes"
	"strings"
)

// Mode is a session's sql_mode as the binlog stores it.
type Mode uint64

// The bits of Mode that change how text is split.
const (
	ANSIQuotes         Mode = 1 << 2
	MSSQL              Mode = 1 << 10 // on MariaDB, a name may be in brackets
	NoBackslashEscapes Mode = 1 << 20
	// MariaDB is not a bit of sql_mode. It marks a statement of that server, which executes /*M! ... */.
	MariaDB Mode = 1 << 63
)

// Kind is the class of a token.
type Kind uint8

const (
	End          Kind = iota // no more text
	Word                     // keyword, number or unquoted name
	QuotedName               // in backticks, or in double quotes under ANSIQuotes
	String                   // string literal
	Symbol                   // one byte of punctuation
	Unterminated             // a quote or comment that is never closed
)

// Token is one piece of a statement. Text aliases the input and includes any quotes.
type Token struct {
	Kind Kind
	Text []byte
}

// Is reports whether t is one of these keywords or symbols, ignoring case.
func (t Token) Is(texts ...string) bool {
	if t.Kind != Word && t.Kind != Symbol {
		return false
	}
	for _, text := range texts {
		if len(text) == len(t.Text) && strings.EqualFold(string(t.Text), text) {
			return true
		}
	}
	return false
}

// IsName reports whether t can be an identifier.
func (t Token) IsName() bool { return t.Kind == Word || t.Kind == QuotedName }

// Name returns the identifier without its quotes, or "" for other tokens.
func (t Token) Name() string {
	switch t.Kind {
	case Word:
		return string(t.Text)
	case QuotedName:
		quote := string(t.Text[len(t.Text)-1:])
		return strings.ReplaceAll(string(t.Text[1:len(t.Text)-1]), quote+quote, quote)
	}
	return ""
}

// Value returns the content of a String token that was scanned under mode, with its escapes resolved.
func (t Token) Value(mode Mode) string {
	if t.Kind != String {
		return ""
	}
	var out []byte
	for i := 1; i < len(t.Text)-1; i++ {
		c := t.Text[i]
		if c == t.Text[0] {
			i++
		} else if c == '\\' && mode&NoBackslashEscapes == 0 {
			i++
			c = t.Text[i]
			if k := strings.IndexByte("0bnrtZ", c); k >= 0 {
				c = "\x00\b\n\r\t\x1a"[k]
			} else if c == '%' || c == '_' {
				out = append(out, '\\') // the server keeps it for LIKE
			}
		}
		out = append(out, c)
	}
	return string(out)
}

// Scanner reads tokens. Comments are skipped, but the content of /*! ... */ counts: before logging a statement, the
// server turns those that it did not execute into plain comments. A copy of a Scanner is a saved position.
type Scanner struct {
	rest      []byte
	mode      Mode
	versioned bool // inside /*! ... */
}

// New returns a Scanner at the start of text.
func New(text []byte, mode Mode) Scanner { return Scanner{rest: text, mode: mode} }

// Next consumes one token.
func (s *Scanner) Next() Token {
	for len(s.rest) > 0 {
		switch b := s.rest; {
		case b[0] <= ' ':
			s.rest = b[1:]
		case isWordByte(b[0]):
			n := 1
			for n < len(b) && isWordByte(b[n]) {
				n++
			}
			return s.take(Word, n)
		case b[0] == '`', b[0] == '"' && s.mode&ANSIQuotes != 0:
			return s.quoted(QuotedName, b[0], false)
		case b[0] == '[' && s.mode&(MariaDB|MSSQL) == MariaDB|MSSQL:
			return s.quoted(QuotedName, ']', false)
		case b[0] == '\'', b[0] == '"':
			return s.quoted(String, b[0], s.mode&NoBackslashEscapes == 0)
		case bytes.HasPrefix(b, []byte("/*!")):
			s.rest, s.versioned = bytes.TrimLeft(b[3:], "0123456789"), true
		case s.mode&MariaDB != 0 && bytes.HasPrefix(b, []byte("/*M!")):
			s.rest, s.versioned = bytes.TrimLeft(b[4:], "0123456789"), true
		case s.versioned && bytes.HasPrefix(b, []byte("*/")):
			s.rest, s.versioned = b[2:], false
		case bytes.HasPrefix(b, []byte("/*")):
			_, after, closed := bytes.Cut(b[2:], []byte("*/"))
			if !closed {
				return s.take(Unterminated, len(b))
			}
			s.rest = after
		case b[0] == '#', bytes.HasPrefix(b, []byte("--")) && (len(b) == 2 || b[2] <= ' '):
			_, s.rest, _ = bytes.Cut(b, []byte("\n"))
		default:
			return s.take(Symbol, 1)
		}
	}
	return Token{}
}

// Peek returns the next token without consuming it.
func (s *Scanner) Peek() Token {
	ahead := *s
	return ahead.Next()
}

// Accept consumes this sequence of keywords and symbols if all of it comes next, and otherwise nothing.
func (s *Scanner) Accept(sequence ...string) bool {
	ahead := *s
	for _, text := range sequence {
		if !ahead.Next().Is(text) {
			return false
		}
	}
	*s = ahead
	return true
}

// SkipSettings consumes MariaDB's prefix SET STATEMENT ... FOR. It reports whether that sets sql_mode, in which case
// the logged mode is not the one under which the text was parsed.
func (s *Scanner) SkipSettings() (setsMode bool) {
	for s.Accept("SET", "STATEMENT") {
		for t := s.Next(); t.Kind != End && !t.Is("FOR"); t = s.Next() {
			setsMode = setsMode || strings.EqualFold(t.Name(), "sql_mode")
		}
	}
	return setsMode
}

// Table consumes a table name, which is in defaultSchema unless it is qualified. table is empty if no name comes next.
func (s *Scanner) Table(defaultSchema string) (schema, table string) {
	s.Accept(".") // MySQL 5.7 and MariaDB take .name for the default database
	name := s.Next().Name()
	if s.Accept(".") {
		return name, s.Next().Name()
	}
	return defaultSchema, name
}

func (s *Scanner) take(kind Kind, n int) Token {
	t := Token{kind, s.rest[:n]}
	s.rest = s.rest[n:]
	return t
}

func (s *Scanner) quoted(kind Kind, closing byte, backslashEscapes bool) Token {
	b := s.rest
	for i := 1; i < len(b); i++ {
		switch {
		case b[i] == '\\' && backslashEscapes, b[i] == closing && i+1 < len(b) && b[i+1] == closing:
			i++
		case b[i] == closing:
			return s.take(kind, i+1)
		}
	}
	return s.take(Unterminated, len(b))
}

// isWordByte treats bytes beyond ASCII as letters, as the server does in names.
func isWordByte(c byte) bool {
	return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '_' || c == '$' || c >= 0x80
}
