package router

import (
	"fmt"
	"maps"
	"math/big"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/mysql/jsonpath"
	"outbox-relay/internal/mysql/sqlname"
)

// Doubt is a part of a rule that works on a table, but probably not as it was meant.
type Doubt struct {
	Fault
	// Certain is set for a condition that lists a value which no row can have.
	Certain bool
}

// Doubts compares the conditions and constants of the rules with the table's columns.
func (b *Binding) Doubts() []Doubt { return b.doubts }

func (x *binder) doubt(field string, certain bool, format string, args ...any) {
	x.doubts = append(x.doubts, Doubt{Fault{x.rule, field, fmt.Sprintf(format, args...)}, certain})
}

// checkConstant warns of a template that names a column in another language's syntax, or without braces.
func (x *binder) checkConstant(field string, t template) {
	if len(t.parts) == 2 && t.parts[0].literal == "$" {
		x.doubt(field, false, "the $ is published before the column's value; write {%s}", t.parts[1].operand)
	}
	text, _ := t.literalOnly()
	if text == "" {
		return
	}
	name := text
	if findColumn(x.table, name) < 0 {
		name = strings.Trim(text, "{}$: ")
	}
	if p, err := parseBare(name); err == nil && findColumn(x.table, p.column) >= 0 {
		written := strings.NewReplacer("{", "{{", "}", "}}").Replace(text)
		x.doubt(field, false, "%q is a constant, the same for every row; for the column, write {%s}", written, name)
	}
}

// checkValues reports the values of a condition that its reference can never have.
func (x *binder) checkValues(c condition, col *event.Column) {
	for _, v := range slices.Sorted(maps.Keys(c.values)) {
		why, shown := excludes(c.ref, col, v), fmt.Sprintf("%.100q", v)
		if v == Null {
			shown = "null"
		}
		if why != "" {
			x.doubt(c.field, true, "no row can have the value %s: %s", shown, why)
		}
	}
}

var (
	uuidText = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)
	hexText  = regexp.MustCompile(`^([0-9a-f]{2})*$`)
)

// excludes returns why a reference to col never has the value v, or "" if it may.
func excludes(ref part, col *event.Column, v string) string {
	unless := func(possible bool, why string) string {
		if possible {
			return ""
		}
		return why
	}
	name := "column " + sqlname.Display(col.Name)
	switch {
	case v == Null:
		return unless(col.Nullable || ref.path != nil, name+" is NOT NULL")
	case ref.plain():
		if holds := columnExcludes(col, v); holds != "" {
			return name + " holds " + holds
		}
		return ""
	case len(ref.filters) == 0:
		return unless(ref.unquote || jsonpath.Valid([]byte(v)), "-> returns JSON, with quotes around a string; use ->>")
	}
	switch ref.filters[len(ref.filters)-1].kind {
	case filterLower:
		return unless(v == strings.ToLower(v), "the filter returns lower case")
	case filterUpper:
		return unless(v == strings.ToUpper(v), "the filter returns upper case")
	case filterUUID, filterSwappedUUID:
		return unless(uuidText.MatchString(v), "the filter returns a UUID in lower case, with hyphens")
	case filterHex:
		return unless(hexText.MatchString(v), "the filter returns pairs of lower-case hexadecimal digits")
	}
	return ""
}

// columnExcludes describes the values of a column if v is not among them, and otherwise returns "".
func columnExcludes(col *event.Column, v string) string {
	if asDisplayed(col, v) != "" {
		return ""
	}
	if low, high := integerRange(col); high != nil {
		n, ok := new(big.Int).SetString(asNumber(v), 10)
		if !ok || n.String() != asNumber(v) || n.Cmp(low) < 0 || n.Cmp(high) > 0 {
			return fmt.Sprintf("integers from %d to %d", low, high)
		}
		return ""
	}
	if pattern, example := printedForm(col); pattern != "" && !regexp.MustCompile("^"+pattern+"$").MatchString(v) {
		return "values that are written like " + example
	}
	switch col.Type {
	case event.ColumnJSON:
		if !jsonpath.Valid([]byte(v)) {
			return "JSON, with quotes around a string"
		}
	case event.ColumnEnum, event.ColumnSet:
		return membersExclude(col, v)
	case event.ColumnString, event.ColumnVarchar, event.ColumnVarString:
		return lengthExcludes(col, v)
	}
	return ""
}

// asNumber reads true and false as MySQL does.
func asNumber(v string) string {
	switch strings.ToLower(v) {
	case "true":
		return "1"
	case "false":
		return "0"
	}
	return v
}

var integerBits = map[event.ColumnType]uint{
	event.ColumnTiny: 8, event.ColumnShort: 16, event.ColumnInt24: 24, event.ColumnLong: 32, event.ColumnLongLong: 64,
}

// integerRange returns nil unless col is an integer or a BIT.
func integerRange(col *event.Column) (low, high *big.Int) {
	bits, one := integerBits[col.Type], big.NewInt(1)
	low = new(big.Int)
	switch {
	case col.Type == event.ColumnBit:
		bits = uint(col.Meta)
	case bits == 0:
		return nil, nil
	case !col.Unsigned:
		bits--
		low.Neg(low.Lsh(one, bits))
	}
	high = new(big.Int).Lsh(one, bits)
	return low, high.Sub(high, one)
}

// printedForm returns a regular expression for the text of a fraction or a time, and an example.
func printedForm(col *event.Column) (pattern, example string) {
	const date, number = `\d{4}-\d\d-\d\d`, `-?(0|[1-9]\d*)`
	digits := int(col.Meta)
	switch col.Type {
	case event.ColumnFloat, event.ColumnDouble:
		return number + `(\.\d*[1-9])?(e-?\d+)?`, "1 or 1.5"
	case event.ColumnYear:
		return `\d{4}`, "2026"
	case event.ColumnDate:
		return date, "2026-03-04"
	case event.ColumnDecimal:
		pattern, example, digits = number, "1", col.Scale()
	case event.ColumnDatetime, event.ColumnTimestamp:
		pattern, example = date+` \d\d:\d\d:\d\d`, "2026-03-04 05:06:07"
	case event.ColumnTime:
		pattern, example = `-?\d{2,3}:\d\d:\d\d`, "05:06:07"
	default:
		return "", ""
	}
	if digits > 0 {
		return fmt.Sprintf(`%s\.\d{%d}`, pattern, digits), example + "." + strings.Repeat("0", digits)
	}
	return pattern, example
}

func membersExclude(col *event.Column, v string) string {
	enum := *col
	enum.Type, enum.Meta = event.ColumnEnum, 2
	var members []string
	for i := 1; i <= len(col.Members); i++ {
		text, err := value.Append(nil, &enum, []byte{byte(i), byte(i >> 8)})
		if err != nil || slices.Contains(text, '?') { // information_schema shows ? for some characters
			return ""
		}
		members = append(members, string(text))
	}
	wanted, rest := []string{v}, members
	if col.Type == event.ColumnSet {
		wanted = strings.Split(v, ",")
	}
	for _, member := range wanted {
		at := slices.Index(rest, member)
		if at < 0 && v != "" { // an empty SET, or an invalid ENUM
			return fmt.Sprintf("%.300s", fmt.Sprintf("only %q", members))
		}
		rest = rest[at+1:]
	}
	return ""
}

func lengthExcludes(col *event.Column, v string) string {
	size, fixed := int(col.Meta), col.Type == event.ColumnString
	if isBinary(col) {
		if len(v) > size || fixed && len(v) != size {
			return fmt.Sprintf("%d bytes; compare them with the filter uuid or hex", size)
		}
		return ""
	}
	switch value.Charset(col.Collation) {
	case "utf8mb4":
		size /= 4
	case "utf8mb3", "utf8":
		size /= 3
	}
	switch {
	case utf8.RuneCountInString(v) > size:
		return fmt.Sprintf("at most %d characters", size)
	case fixed && strings.HasSuffix(v, " "):
		return "text without trailing spaces"
	}
	return ""
}
