package rowscan

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/mysql/sqlname"
)

// keyColumn is a column of the key by which a table is read.
type keyColumn struct {
	*event.Column
	index int // in the table
}

// A key is stored as a JSON array with one string or null per column: numbers, dates and times as SELECT prints them;
// ENUM, SET and BIT as numbers; characters and bytes as "x" and hexadecimal digits, in the column's character set.

// isText reports whether values are characters or bytes.
func (k *keyColumn) isText() bool {
	switch k.Type {
	case event.ColumnVarchar, event.ColumnVarString, event.ColumnString, event.ColumnBlob:
		return true
	}
	return false
}

// isClock reports whether values are written as dates or times.
func (k *keyColumn) isClock() bool {
	switch k.Type {
	case event.ColumnDate, event.ColumnDatetime, event.ColumnTimestamp, event.ColumnTime:
		return true
	}
	return false
}

// usable reports whether the column can be a part of a key.
func (k *keyColumn) usable() bool {
	switch k.Type {
	case event.ColumnJSON, event.ColumnGeometry, event.ColumnVector, event.ColumnTypedArray:
		return false
	}
	return !k.isText() || k.Collation == event.CollationBinary || value.Charset(k.Collation) != ""
}

// appendStored appends a value, of which text is what was selected, to a stored key.
func (k *keyColumn) appendStored(dst, text []byte) []byte {
	switch {
	case text == nil:
		return append(dst, "null"...)
	case k.isText():
		dst = append(dst, `"x`...)
		dst = hex.AppendEncode(dst, text)
		return append(dst, '"')
	case k.Type == event.ColumnBit:
		var u uint64
		for _, b := range text {
			u = u<<8 | uint64(b)
		}
		return append(strconv.AppendUint(append(dst, '"'), u, 10), '"')
	}
	return append(append(append(dst, '"'), text...), '"')
}

var errKey = errors.New("the stored key does not fit the columns")

// literal makes a stored value one of a statement. It refuses what such a column cannot have given.
func (k *keyColumn) literal(stored string) (string, error) {
	switch {
	case k.isText():
		digits, ok := strings.CutPrefix(stored, "x")
		if _, err := hex.DecodeString(digits); err != nil || !ok {
			return "", errKey
		}
		if k.Collation == event.CollationBinary {
			return "x'" + digits + "'", nil
		}
		return "_" + value.Charset(k.Collation) + " x'" + digits + "'", nil
	case k.isClock():
		if strings.Trim(stored, "0123456789-:. ") != "" {
			return "", errKey
		}
		return "'" + stored + "'", nil
	}
	if stored == "" || strings.Trim(stored, "0123456789-+.e") != "" {
		return "", errKey
	}
	if (k.Type == event.ColumnFloat || k.Type == event.ColumnDouble) && !strings.Contains(stored, "e") {
		return stored + "e0", nil // a double, not a decimal
	}
	return stored, nil
}

// expression is what is compared.
func (k *keyColumn) expression() string {
	name := sqlname.Quote(k.Name)
	if k.Type == event.ColumnEnum || k.Type == event.ColumnSet { // compared with a text they are texts
		return "CAST(" + name + " AS UNSIGNED)"
	}
	return name
}

// bound is the value of one column of a key in a statement.
type bound struct {
	column  *keyColumn
	literal string
	null    bool
}

// maxListedMembers bounds the list that stands for a range of an ENUM.
const maxListedMembers = 256

// compare returns the condition that the column is =, <, <=, > or >= the value, which is not NULL.
func (b *bound) compare(operator string) string {
	exact := b.column.expression() + " " + operator + " " + b.literal
	n, err := strconv.Atoi(b.literal)
	members := len(b.column.Members)
	if b.column.Type != event.ColumnEnum || err != nil || members == 0 || members > maxListedMembers {
		return exact
	}
	// An index on an ENUM serves only for equal values. 0 is the value of a text that is no member. Two numbers
	// beyond the members keep a range from becoming one value, which the server would read from its first row.
	var numbers []string
	for i := range members + 3 {
		if i < n && operator[0] == '<' || i > n && operator[0] == '>' || i == n && strings.HasSuffix(operator, "=") {
			numbers = append(numbers, strconv.Itoa(i))
		}
	}
	if len(numbers) == 0 {
		return "FALSE"
	}
	return sqlname.Quote(b.column.Name) + " IN (" + strings.Join(numbers, ", ") + ")"
}

// equal returns the condition that the column has the value.
func (b *bound) equal() string {
	if b.null {
		return sqlname.Quote(b.column.Name) + " IS NULL"
	}
	return b.compare("=")
}

// below returns the condition that the column comes before the value, which is not NULL. It may have an OR.
func (b *bound) below() string {
	if b.column.Nullable {
		return b.compare("<") + " OR " + sqlname.Quote(b.column.Name) + " IS NULL"
	}
	return b.compare("<")
}

// bounds parses a stored key.
func bounds(key []keyColumn, stored json.RawMessage) ([]bound, error) {
	var values []*string
	if err := json.Unmarshal(stored, &values); err != nil || len(values) != len(key) {
		return nil, errKey
	}
	out := make([]bound, len(key))
	for i := range key {
		out[i] = bound{column: &key[i], null: values[i] == nil}
		if values[i] == nil {
			continue
		}
		var err error
		if out[i].literal, err = key[i].literal(*values[i]); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// greaterThan is the condition for keys after b, with NULL first. The optimizer turns its first part into an index
// range, which it does not do for a tuple comparison.
func greaterThan(b []bound) string {
	out := beyond(b, true)
	if !b[0].null && len(b) > 1 {
		out = b[0].compare(">=") + " AND " + out
	}
	return out
}

// upTo is the condition of rows whose key is b or comes before it.
func upTo(b []bound) string {
	out := beyond(b, false)
	if !b[0].null && !b[0].column.Nullable && len(b) > 1 {
		out = b[0].compare("<=") + " AND " + out
	}
	return out
}

// beyond is the condition of keys after b, or of b and those before it.
func beyond(b []bound, up bool) string {
	first := &b[0]
	name := sqlname.Quote(first.column.Name)
	var parts []string
	switch {
	case up && first.null:
		parts = append(parts, name+" IS NOT NULL")
	case up:
		parts = append(parts, first.compare(">"))
	case !first.null:
		parts = append(parts, first.below())
	}
	equal := first.equal()
	switch {
	case len(b) > 1:
		parts = append(parts, "("+equal+" AND "+beyond(b[1:], up)+")")
	case !up:
		parts = append(parts, equal)
	}
	return "(" + strings.Join(parts, " OR ") + ")"
}

// appendPosition appends a key value in the form of a position header: bytes in hexadecimal, and anything else as
// SELECT prints it, percent-encoded.
func (k *keyColumn) appendPosition(dst, raw []byte) []byte {
	if k.isText() && k.Collation == event.CollationBinary {
		return hex.AppendEncode(dst, raw)
	}
	var buf [64]byte
	text, err := value.Append(buf[:0], k.Column, raw)
	if err != nil {
		return hex.AppendEncode(dst, raw)
	}
	for _, c := range text {
		if c >= '0' && c <= '9' || c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' ||
			bytes.IndexByte([]byte("-_.~"), c) >= 0 {
			dst = append(dst, c)
			continue
		}
		dst = fmt.Appendf(dst, "%%%02X", c)
	}
	return dst
}

// appendKey appends a stored key whose column values text returns.
func appendKey(dst json.RawMessage, key []keyColumn, text func(i int) []byte) json.RawMessage {
	dst = append(dst, '[')
	for i := range key {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = key[i].appendStored(dst, text(i))
	}
	return append(dst, ']')
}

// Between returns the SQL conditions for rows with after < key <= until. An empty key sets no bound. It fails if a key
// does not fit the plan's columns.
func (p *Plan) Between(after, until json.RawMessage) (conditions []string, err error) {
	if len(until) > 0 {
		b, err := bounds(p.key, until)
		if err != nil {
			return nil, err
		}
		conditions = append(conditions, upTo(b))
	}
	if len(after) > 0 {
		b, err := bounds(p.key, after)
		if err != nil {
			return nil, err
		}
		conditions = append(conditions, greaterThan(b))
	}
	return conditions, nil
}
