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

// pathStart matches what separates a column from a path: as watch prints it, or as a rule has it.
var pathStart = regexp.MustCompile(`(:|->>?)\$[.\[]`)

// CutPath splits COLUMN:$.PATH. It returns what follows the $ as a rule would have it, and "" for a whole column.
// What no rule would accept is taken for names that lack their quotes, as in $.meta.event-id.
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

// parsedPaths has the few paths that a command looks up in every row or record.
var parsedPaths sync.Map

// parsePath takes what follows the $. It returns nil if that is invalid.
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

// Unquoted returns the text of a JSON string, and anything else as it is.
func Unquoted(text []byte) []byte {
	if len(text) < 2 || text[0] != '"' || !jsonpath.Valid(text) {
		return text
	}
	return jsonpath.AppendUnquoted(nil, text)
}

// structMember matches the last member of what Kafka Connect's StringConverter makes of an envelope.
var structMember = regexp.MustCompile(`[,{](\w+)=([^,{}"]*)$`)

// AsJSON returns the JSON that a string holds, an object of the plain members at the end of a Struct{...}, and
// anything else as it is.
func AsJSON(document []byte) []byte {
	document = Unquoted(document)
	if !bytes.HasPrefix(document, []byte("Struct{")) {
		return document
	}

	const longestTail = 1 << 10
	var members [][]byte
	rest := bytes.TrimSuffix(document[max(len(document)-longestTail, 0):], []byte("}"))
	for m := structMember.FindSubmatch(rest); m != nil; m = structMember.FindSubmatch(rest) {
		members = append(members, jsonpath.AppendQuoted(fmt.Appendf(nil, "%q:", m[1]), m[2]))
		rest = rest[:len(rest)-len(m[0])]
	}
	return fmt.Appendf(nil, "{%s}", bytes.Join(members, []byte(",")))
}

// LookupPath returns the text at a path of CutPath, or nil if that is absent or null. It sees into what AsJSON does.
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

// Document is AppendText, except that the bytes of a BLOB or a long VARBINARY stay as they are.
func (r *Row) Document(column int) []byte {
	const longestID = 64 // bytes
	if column < 0 || r.Cells[column].State != event.CellValue {
		return nil
	}
	c := &r.Table.Columns[column]
	if rowid.IsBinary(c) && (c.Type == event.ColumnBlob || c.Meta > longestID) {
		if raw, err := value.Append(nil, c, r.Cells[column].Raw); err == nil {
			return raw
		}
	}
	return r.AppendText(nil, column)
}

// idField is a column by which rows are selected, or a member of its JSON.
type idField struct {
	column int // -1 if the table lacks it
	path   string
}

// findIDField is idColumn for a name that may have a path.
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

func (f idField) text(row *Row) string {
	if f.path == "" {
		return string(row.AppendText(nil, f.column))
	}
	return string(LookupPath(row.Document(f.column), f.path))
}

// isBinary reports whether the field's text spells bytes.
func (f idField) isBinary(columns []event.Column) bool {
	return f.column >= 0 && f.path == "" && rowid.IsBinary(&columns[f.column])
}

// unescapedText matches the text that no JSON encoder escapes.
var unescapedText = regexp.MustCompile(`^[\w.:-]+$`)

// condition lets the server find an id, by index if it is a whole column. It may match more rows than have the id.
func (f idField) condition(columns []event.Column, id string) string {
	switch c := &columns[f.column]; {
	case f.path == "":
		return idCondition(c, id)
	case unescapedText.MatchString(id):
		return sqlname.Quote(c.Name) + " LIKE '%" + id + "%'"
	}
	return "TRUE"
}
