package mark

import (
	"strings"

	"outbox-relay/binlog/event"
)

// Assign joins the assignments of a lease for an UPDATE of the table. Columns with ON UPDATE keep their values, which
// may be those of the record or give the order of the rows.
func (l *Layout) Assign(set ...string) string {
	for _, c := range l.touched {
		set = append(set, quoted(c)+" = "+quoted(c))
	}
	return strings.Join(set, ", ")
}

// TextCapacity returns a number of ASCII characters that surely fit into a column; 0 unless it is a string.
func TextCapacity(c *event.Column) int {
	if !isString(c) {
		return 0
	}
	return capacity(c)
}
