package sqltoken_test

import (
	"strings"
	"testing"

	"outbox-relay/internal/mysql/sqltoken"
)

func TestTokens(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		text string
		mode sqltoken.Mode
		want string
	}{
		{"a.`b``c`(é1)", 0, "a|.|b`c|(|é1|)"},
		{`'it''s' "a\"b" c`, 0, `<it's>|<a"b>|c`},
		{`'\n\0\\\%\q'`, 0, "<\n\x00\\\\%q>"},
		{`"a""b\" c`, sqltoken.ANSIQuotes, `a"b\|c`},
		{`'a\' b`, sqltoken.NoBackslashEscapes, `<a\>|b`},
		{`'a\' b`, 0, "unterminated"},
		{"a /* ' */ b # '\nc -- '\nd --", 0, "a|b|c|d"},
		{"1--f()", 0, "1|-|-|f|(|)"},
		{"a /*!40005 b */ c */", 0, "a|b|c|*|/"},
		{"a /*/", 0, "a|unterminated"},
	} {
		var got []string
		s := sqltoken.New([]byte(c.text), c.mode)
		for token := s.Next(); token.Kind != sqltoken.End; token = s.Next() {
			switch token.Kind {
			case sqltoken.String:
				got = append(got, "<"+token.Value(c.mode)+">")
			case sqltoken.Unterminated:
				got = append(got, "unterminated")
			case sqltoken.Symbol:
				got = append(got, string(token.Text))
			default:
				got = append(got, token.Name())
			}
		}
		if got := strings.Join(got, "|"); got != c.want {
			t.Errorf("%q: got %s, want %s", c.text, got, c.want)
		}
	}
}
