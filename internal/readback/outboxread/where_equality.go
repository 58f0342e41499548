package outboxread

import (
	"slices"

	"outbox-relay/internal/mysql/sqltoken"
)

// ParseEquality splits a condition of the form column = value, where the value is a non-empty string or an unsigned
// integer. For example, topic = 'orders' yields "topic" and "orders". For any other condition, ok is false.
//
// The server cannot evaluate SQL on rows from the binlog. So replay accepts --where for the binlog only in this form,
// and compares the column's text itself.
func ParseEquality(where string) (column, value string, ok bool) {
	// The mode 0, here and for Value, treats quotes and backslashes as the default sql_mode does.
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
	return !slices.ContainsFunc(text, func(c byte) bool { return c < '0' || c > '9' })
}
