package watch

import (
	"bytes"
	"slices"
	"strings"

	"github.com/IBM/sarama"

	"outbox-relay/internal/mysql/jsonpath"
	"outbox-relay/internal/readback/outboxread"
)

// changes recognizes what a change-capture tool, such as Maxwell, Canal or Debezium without its router, publishes when
// an outbox row is updated or deleted. Such a record has the row's id, but is not its event.
type changes struct {
	columns []string // of the table
	seen    bool
}

// laterTypes are Maxwell's and Canal's.
var laterTypes = []string{`"update"`, `"delete"`, `"UPDATE"`, `"DELETE"`}

// isLater reports whether a record is about a row after its INSERT. It must see each partition's records in order.
func (c *changes) isLater(m *sarama.ConsumerMessage) bool {
	if m.Value == nil {
		return c.seen // the tombstone that follows a deletion
	}
	mentions := func(word string) bool { return bytes.Contains(m.Value, []byte(word)) }
	if !mentions(`"op"`) && !slices.ContainsFunc(laterTypes, mentions) {
		return false
	}
	later := c.describesChange(m.Value) || c.describesChange(outboxread.LookupPath(m.Value, ".payload"))
	c.seen = c.seen || later
	return later
}

func (c *changes) describesChange(envelope []byte) bool {
	var changed, hasRow bool
	jsonpath.Members(bytes.TrimSpace(envelope), func(name, value []byte) {
		switch text := string(value); string(outboxread.Unquoted(name)) {
		case "type":
			changed = changed || slices.Contains(laterTypes, text)
		case "op":
			changed = changed || text == `"u"` || text == `"d"`
		case "data", "before", "after":
			hasRow = hasRow || c.isRow(value) || slices.ContainsFunc(jsonpath.Elements(value), c.isRow)
		}
	})
	return changed && hasRow
}

// isRow reports whether an object consists of the table's columns, unlike the data of an application's event.
func (c *changes) isRow(object []byte) bool {
	members, columns := 0, 0
	jsonpath.Members(object, func(name, value []byte) {
		if string(value) == "null" {
			return
		}
		name = outboxread.Unquoted(name)
		members++
		named := func(column string) bool { return strings.EqualFold(column, string(name)) }
		columns += count(slices.ContainsFunc(c.columns, named))
	})
	const fewest = 3
	return members == columns && columns >= min(fewest, len(c.columns))
}
