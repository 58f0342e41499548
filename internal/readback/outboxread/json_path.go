package outboxread

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"
	"sync"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/mysql/jsonpath"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/rowid"
)

// A row's id does not always have its own column. It may be a member of a JSON payload, which the user specifies as
// payload:$.meta.id. This file parses that notation (CutPath) and extracts the member (LookupPath). The watch command
// applies the same functions to the Kafka records of an existing publisher, so they also accept JSON that is wrapped in
// a string, and Kafka Connect's Struct{...} text. The type idField, at the end, lets a Selection treat a column and a
// JSON member alike.

// pathStart matches the start of a path after a column name. The watch command prints column:$.a, and rules use
// column->$.a or column->>$.a.
var pathStart = regexp.MustCompile(`(:|->>?)\$[.\[]`)

// CutPath splits text into a column and a JSON path. The path is the part after the $, in the syntax that rules use.
// For example, payload:$.meta.id yields "payload" and ".meta.id". If text has no path, the path is "".
//
// If the path is not valid in that syntax, CutPath treats it as a list of names separated by dots, and adds the missing
// quotes. So the user can write $.meta.event-id for $.meta."event-id".
func CutPath(text string) (column, path string) {
	at := pathStart.FindStringIndex(text)
	if at == nil {
		return text, ""
	}

	column, written := text[:at[0]], strings.TrimSuffix(text[at[1]-1:], ".")
	if parsePath(written) != nil {
		return column, written
	}

	var steps []string
	for name := range strings.SplitSeq(strings.TrimPrefix(written, "."), ".") {
		steps = append(steps, jsonpath.Step([]byte(name)))
	}
	return column, strings.Join(steps, "")
}

// parsedPaths caches the results of parsePath by their text, because a command looks up the same few paths in every row
// or record.
var parsedPaths sync.Map

// parsePath parses the part of a path that follows the $. It returns nil if the path is invalid.
func parsePath(text string) *jsonpath.Path {
	if known, ok := parsedPaths.Load(text); ok {
		return known.(*jsonpath.Path)
	}

	path, rest, err := jsonpath.Cut("$"+text, "")
	if err != nil || rest != "" {
		return nil
	}
	parsedPaths.Store(text, path)
	return path
}

// Unquoted returns the content of text if text is a JSON string. Otherwise it returns text unchanged.
func Unquoted(text []byte) []byte {
	if len(text) < 2 || text[0] != '"' || !jsonpath.Valid(text) {
		return text
	}
	return jsonpath.AppendUnquoted(nil, text)
}

// structMember matches the last name=value pair in the text of a Kafka Connect struct, if the value is plain: it has no
// commas, braces or quotes.
var structMember = regexp.MustCompile(`[,{](\w+)=([^,{}"]*)$`)

// AsJSON converts a value to JSON, if it has one of two other formats that publishers use. A JSON string is unquoted,
// since its content may be a JSON document. Kafka Connect's StringConverter writes an envelope as
// Struct{name=value,...}, which becomes a JSON object. Any other value is returned unchanged.
//
// The Struct format does not escape its values, so only the plain members at its end can be parsed reliably. For
// example, Struct{payload={"a":1},id=7} becomes {"id":"7"}.
func AsJSON(document []byte) []byte {
	document = Unquoted(document)
	if !bytes.HasPrefix(document, []byte("Struct{")) {
		return document
	}

	const longestTail = 1 << 10 // only this many bytes at the end are parsed
	var members [][]byte
	rest := bytes.TrimSuffix(document[max(len(document)-longestTail, 0):], []byte("}"))
	for m := structMember.FindSubmatch(rest); m != nil; m = structMember.FindSubmatch(rest) {
		members = append(members, jsonpath.AppendQuoted(fmt.Appendf(nil, "%q:", m[1]), m[2]))
		rest = rest[:len(rest)-len(m[0])]
	}
	return fmt.Appendf(nil, "{%s}", bytes.Join(members, []byte(",")))
}

// LookupPath returns the unquoted value at a path in document, or nil if the value is absent or null. The path has the
// format that CutPath returns, and "" means the whole document. Values along the path are converted with AsJSON, so a
// path can lead into JSON that is wrapped in a string.
func LookupPath(document []byte, path string) []byte {
	if path == "" {
		return Unquoted(document)
	}

	if parsed := parsePath(path); parsed != nil {
		if found := parsed.Find(document, AsJSON); string(found) != "null" {
			return Unquoted(found)
		}
	}
	return nil
}

// Document returns the value of a column for use with LookupPath, or nil if the column is -1 or has no value.
// Row.AppendText writes binary values in hexadecimal, which suits an id. A BLOB or a long VARBINARY is more likely to
// contain JSON, so Document returns its bytes unchanged.
func (r *Row) Document(column int) []byte {
	const longestID = 64 // in bytes; a longer binary column is assumed to contain a document
	if column < 0 || r.Cells[column].State != event.CellValue {
		return nil
	}

	c := &r.Table.Columns[column]
	// For BINARY and VARBINARY, Meta is the column's maximum length in bytes.
	if rowid.IsBinary(c) && (c.Type == event.ColumnBlob || c.Meta > longestID) {
		if raw, err := value.Append(nil, c, r.Cells[column].Raw); err == nil {
			return raw
		}
	}
	return r.AppendText(nil, column)
}

// idField locates the id by which rows are selected: a whole column, or a member of the JSON in a column.
type idField struct {
	column int    // the column's index; -1 if the table has no such column
	path   string // empty for the whole column
}

// findIDField resolves a column name that may be followed by a path. The name "" means the table's default id column.
func findIDField(columns []event.Column, name string) idField {
	if i := idColumn(columns, name); i >= 0 {
		return idField{column: i}
	}

	column, path := CutPath(name)
	if column == "" {
		return idField{column: -1}
	}
	return idField{idColumn(columns, column), path}
}

// text returns the field's value in a row.
func (f idField) text(row *Row) string {
	if f.path == "" {
		return string(row.AppendText(nil, f.column))
	}
	return string(LookupPath(row.Document(f.column), f.path))
}

// paddedText is like text, but has the zeros that SELECT and the row's record add to a number.
func (f idField) paddedText(row *Row) string {
	if f.column >= 0 && f.path == "" {
		c, cell := &row.Table.Columns[f.column], row.Cells[f.column]
		if c.Display != (event.Display{}) && cell.State == event.CellValue {
			text, _ := value.AppendDisplayed(nil, c, cell.Raw) // a damaged value matches no id
			return string(text)
		}
	}
	return f.text(row)
}

// isBinary reports whether the field is a binary column, whose values text returns in hexadecimal.
func (f idField) isBinary(columns []event.Column) bool {
	return f.column >= 0 && f.path == "" && rowid.IsBinary(&columns[f.column])
}

// unescapedText matches text that every JSON encoder writes without escapes, so that it appears literally in a
// document.
var unescapedText = regexp.MustCompile(`^[\w.:-]+$`)

// condition returns an SQL condition that is true for every row whose field equals id, and possibly for other rows. The
// server can use an index only if the field is a whole column. The caller must have checked that f.column is not -1.
func (f idField) condition(columns []event.Column, id string) string {
	switch c := &columns[f.column]; {
	case f.path == "":
		return idCondition(c, id)
	case unescapedText.MatchString(id):
		return sqlname.Quote(c.Name) + " LIKE '%" + id + "%'"
	}
	return "TRUE" // the id may be escaped in the document, so LIKE could miss it
}
