package outboxread

import (
	"outbox-relay/internal/mysql/sqltoken"
)

// ParseEquality returns the two sides of a condition of the form column = value, where value is a string or an integer.
// That is the only kind that can be tested on rows of the binlog.
func ParseEquality(where string) (column, value string, ok bool) {
	tokens := sqltoken.New([]byte(where), 0)
	name := tokens.Next()
	if !name.IsName() || !tokens.Accept("=") {
		return "", "", false
	}
	right := tokens.Next()
	switch {
	case right.Kind == sqltoken.String:
		value = right.Value(0)
	case right.Kind == sqltoken.Word && isDigits(right.Text):
		value = string(right.Text)
	}
	return name.Name(), value, value != "" && tokens.Next().Kind == sqltoken.End
}

func isDigits(text []byte) bool {
	for _, c := range text {
		if c < '0' || c > '9' {
			return false
		}
	}
	return true
}
