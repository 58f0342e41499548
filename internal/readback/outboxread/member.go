package outboxread

import (
	"bytes"
	"regexp"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/mysql/jsonpath"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/rowid"
)

// pathStart matches what separates a column from a path: as watch prints it, or as a rule has it.
var pathStart = regexp.MustCompile(`(:|->>?)\$\.`)

// CutPath splits COLUMN:$.PATH. The path is names joined by dots, and empty for a whole column.
func CutPath(text string) (column, path string) {
	at := pathStart.FindStringIndex(text)
	if at == nil {
		return text, ""
	}
	return text[:at[0]], text[at[1]:]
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

// Members visits the members of a JSON object that are not null, or the plain ones at the end of a Struct{...}.
func Members(document []byte, visit func(name, value []byte)) {
	if bytes.HasPrefix(document, []byte("Struct{")) {
		const longestTail = 1 << 10
		rest := bytes.TrimSuffix(document[max(len(document)-longestTail, 0):], []byte("}"))
		for m := structMember.FindSubmatch(rest); m != nil; m = structMember.FindSubmatch(rest) {
			visit(m[1], m[2])
			rest = rest[:len(rest)-len(m[0])]
		}
		return
	}
	jsonpath.Members(bytes.TrimSpace(document), func(name, value []byte) {
		if string(value) != "null" {
			visit(Unquoted(name), value)
		}
	})
}

// Lookup returns the text at a path, or nil. It also descends into strings that hold JSON.
func Lookup(document []byte, path string) (found []byte) {
	document = Unquoted(document)
	if path == "" {
		return document
	}
	Members(document, func(name, value []byte) {
		rest, ok := strings.CutPrefix(path, string(name))
		if ok && found == nil && (rest == "" || rest[0] == '.') {
			found = Lookup(value, strings.TrimPrefix(rest, "."))
		}
	})
	return found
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
	return string(Lookup(row.Document(f.column), f.path))
}

// isBinary reports whether the field's text spells bytes.
func (f idField) isBinary(columns []event.Column) bool {
	return f.column >= 0 && f.path == "" && rowid.IsBinary(&columns[f.column])
}

// verbatim matches the text that no JSON encoder escapes.
var verbatim = regexp.MustCompile(`^[\w.:-]+$`)

// condition lets the server find an id, by index if it is a whole column. It may match more rows than have the id.
func (f idField) condition(columns []event.Column, id string) string {
	switch c := &columns[f.column]; {
	case f.path == "":
		return idCondition(c, id)
	case verbatim.MatchString(id):
		return sqlname.Quote(c.Name) + " LIKE '%" + id + "%'"
	}
	return "TRUE"
}
