package ddl

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/mysql/sqltoken"
	"outbox-relay/internal/support/quote"
)

// Assumption is an operator's statement of the columns that a table had. Its text form is
//
//	shop.outbox(id, state ENUM("new", "sent"), payload)
//
// Where the table map does not say so, a name is followed by UNSIGNED, CHARSET name, a Role or HIDDEN.
type Assumption struct {
	Table   Table
	columns Layout
}

// unknownCharset stands in a suggestion for a character set that the operator must supply.
const unknownCharset = "unknown"

// ParseAssumption reads the text form.
func ParseAssumption(text string) (Assumption, error) {
	p := newParser(Statement{Text: []byte(text)})
	a, placeholder := Assumption{Table: p.table()}, ""
	p.list(func() {
		c := Column{Name: p.name()}
		if p.Peek().Is("ENUM", "SET") {
			p.dataType(&c, 0)
		}
		c.Unsigned = p.Accept("UNSIGNED")
		if p.acceptCharset() {
			if p.Peek().Is(unknownCharset) {
				placeholder = c.Name
			}
			c.Collation, c.CharsetOnly = collationOf(p.charsetName()), true
			p.require(c.Collation != 0)
		}
		if p.Peek().Is(string(UUID), string(INET4), string(INET6), string(RowEnd)) {
			c.Role = Role(strings.ToLower(p.name()))
			c.Collation = event.CollationBinary
		}
		c.Hidden = p.Accept("HIDDEN")
		p.require(p.atClauseEnd() && c.Known != NameOnly && a.columns.index(c.Name) < 0)
		a.columns = append(a.columns, c)
	})
	if placeholder != "" {
		return Assumption{}, fmt.Errorf("replace CHARSET %s with the character set that column %q had", unknownCharset,
			placeholder)
	}
	if p.failed || p.badTable || p.Peek().Kind != sqltoken.End {
		return Assumption{}, errors.New("expected schema.table(column, ...) with each column named once")
	}
	return a, nil
}

// Layout returns the assumed columns with the types of a table map.
func (a Assumption) Layout(t *event.Table) (Layout, error) {
	logged := len(t.Columns)
	t = a.columns.WithHashes(anyHashes).withoutHashes(t)
	if len(a.columns) != len(t.Columns) {
		return nil, fmt.Errorf("the binlog has %d columns where %d are assumed", len(t.Columns), len(a.columns))
	}
	for i, c := range a.columns {
		if m := t.Columns[i].Type; hasMembers(c.Type) && c.Type != m {
			return nil, fmt.Errorf("column %d is %s in the binlog, but %q is assumed to be %s", i+1, m, c.Name, c.Type)
		}
		m := &t.Columns[i]
		if err := c.fitsRole(m); err != nil {
			return nil, err
		}
		if m.Type.IsCharacter() && m.Collation == 0 && c.Collation == 0 {
			return nil, fmt.Errorf("the binlog has no character sets, so %q needs a CHARSET", c.Name)
		}
	}
	return a.columns.withTypes(t).WithHashes(logged - len(a.columns)), nil
}

// Members are written in double quotes, which need no escaping inside a shell's single quotes.
var memberEscapes = strings.NewReplacer(`\`, `\\`, `"`, `""`, "\n", `\n`, "\r", `\r`, "\t", `\t`, "\x00", `\0`)

func (a Assumption) String() string {
	var columns []string
	for _, c := range a.columns {
		text := identifier(c.Name)
		if len(c.Members) > 0 {
			members := quote.Join(c.Members, ", ", func(m string) string { return `"` + memberEscapes.Replace(m) + `"` })
			text += fmt.Sprintf(" %s(%s)", c.Type, members)
		}
		columns = append(columns, text+c.attributes())
	}
	return fmt.Sprintf("%s.%s(%s)", identifier(a.Table.Schema), identifier(a.Table.Name), strings.Join(columns, ", "))
}

// attributes returns the text of what an assumed column states besides its name and members.
func (c *Column) attributes() (text string) {
	switch {
	case c.Role != "":
		text = " " + strings.ToUpper(string(c.Role))
	case c.Unsigned:
		text = " UNSIGNED"
	case c.CharsetOnly && c.Collation == collationUTF8MB4Bin:
		text = " CHARSET utf8mb4_bin"
	case c.CharsetOnly:
		text = " CHARSET " + cmp.Or(value.Charset(c.Collation), unknownCharset)
	}
	if c.Hidden {
		text += " HIDDEN"
	}
	return text
}

func identifier(name string) string {
	if s := sqltoken.New([]byte(name), 0); s.Next().Name() == name {
		return name
	}
	return sqlname.Quote(name)
}

// Suggest proposes names for a table map from a similar layout, which may be nil. The result is a guess for an
// operator to check. A column without a candidate is called unknown_N.
func Suggest(t *event.Table, similar Layout) Assumption {
	if similar.Hashes() != anyHashes {
		t = similar.withoutHashes(t)
	}
	placed, spare := similar.split()
	l := align(t, placed)
	for _, c := range placed {
		if l.index(c.Name) < 0 {
			spare = append(spare, c)
		}
	}
	for _, anyUnplaced := range []bool{false, true} {
		for i := range l {
			fits := func(c Column) bool { return c.Type == t.Columns[i].Type || anyUnplaced && c.Unplaced }
			if k := slices.IndexFunc(spare, fits); l[i].Name == "" && k >= 0 {
				l[i] = spare[k]
				spare = slices.Delete(spare, k, k+1)
			}
		}
	}
	for i := range l {
		if l[i].Name == "" {
			l[i].Name = fmt.Sprintf("unknown_%d", i+1)
		}
		l[i].Collation = l[i].likelyCollation()
	}
	l = l.withTypes(t)
	for i := range l { // state only what the table map lacks
		c := &l[i]
		c.Unsigned = c.Unsigned && !t.HasSigns && c.Type.IsNumeric()
		c.CharsetOnly = c.Type.IsCharacter() && t.Columns[i].Collation == 0
	}
	return Assumption{Table{t.Schema, t.Name}, l}
}

// likelyCollation returns the collation to suggest for a column, or 0 if later DDL may have converted its text. Only
// UTF-8 is suggested without evidence, since text in another character set is rarely valid in it.
func (c *Column) likelyCollation() uint16 {
	switch {
	case !c.Type.IsCharacter():
		return collationUTF8MB4
	case c.Known == NameOnly && !strings.HasPrefix(value.Charset(c.Collation), "utf8"):
		return 0
	}
	return c.Collation
}

// LacksCharsets reports whether the operator must supply a character set.
func (a Assumption) LacksCharsets() bool { return a.columns.LacksCharsets() }

// align assigns as many columns of l as possible, in order, to matching columns of the table map.
func align(t *event.Table, l Layout) Layout {
	// longest[i][k] is the longest common subsequence of t.Columns[i:] and l[k:].
	longest := make([][]uint16, len(t.Columns)+1)
	for i := len(t.Columns); i >= 0; i-- {
		longest[i] = make([]uint16, len(l)+1)
		for k := len(l) - 1; k >= 0 && i < len(t.Columns); k-- {
			longest[i][k] = max(longest[i+1][k], longest[i][k+1])
			if l[k].matches(&t.Columns[i], t.HasSigns) {
				longest[i][k] = longest[i+1][k+1] + 1
			}
		}
	}
	out := make(Layout, len(t.Columns))
	for i, k := 0, 0; i < len(out) && k < len(l); {
		switch {
		case l[k].matches(&t.Columns[i], t.HasSigns):
			out[i] = l[k]
			i, k = i+1, k+1
		case longest[i+1][k] >= longest[i][k+1]:
			i++
		default:
			k++
		}
	}
	return out
}
