package scaffold

import (
	"slices"
	"strings"
	"testing"

	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/router"
)

const utf8mb4 = 255

var columnTypes = map[string]event.Column{
	"serial":   {Type: event.ColumnLongLong, PrimaryKey: true},
	"key":      {Type: event.ColumnVarchar, Meta: 144, Collation: utf8mb4, PrimaryKey: true},
	"uuid":     {Type: event.ColumnString, Meta: 16, Collation: event.CollationBinary, PrimaryKey: true},
	"number":   {Type: event.ColumnLongLong, PrimaryKey: true},
	"sequence": {Type: event.ColumnLongLong},
	"bool":     {Type: event.ColumnTiny},
	"int":      {Type: event.ColumnLong},
	"char":     {Type: event.ColumnVarchar, Meta: 256, Collation: utf8mb4},
	"text":     {Type: event.ColumnBlob, Meta: 2, Collation: utf8mb4},
	"json":     {Type: event.ColumnJSON, Meta: 4},
	"time":     {Type: event.ColumnDatetime},
	"time?":    {Type: event.ColumnDatetime, Nullable: true},
}

// newTable returns an empty table. Each column is its name, a key of columnTypes, and perhaps its default.
func newTable(name, columns string) *table {
	schema, name, _ := strings.Cut(name, ".")
	described := new(catalog.Table)
	for definition := range strings.SplitSeq(columns, ",") {
		parts := append(strings.Fields(definition), "")
		c := catalog.Column{Column: columnTypes[parts[1]], FullType: parts[1], Default: parts[2]}
		c.Name, c.AutoIncrement, c.Indexed = parts[0], parts[1] == "serial" || parts[1] == "sequence", c.PrimaryKey
		if c.PrimaryKey {
			described.Indexes = []catalog.Index{{Name: "PRIMARY", Columns: []string{c.Name}}}
		}
		described.Columns = append(described.Columns, c)
	}
	t := &table{
		rule: config.Table{Table: config.TableName{Schema: schema, Table: name}}, routes: routes,
		samples: map[*event.Column][]string{}, starts: map[*event.Column]string{},
	}
	t.define(described)
	return t
}

// with gives a column sampled values.
func (t *table) with(column string, values ...string) *table {
	c := t.column(column)
	t.samples[c] = values
	for _, value := range values {
		if isDocument(c) {
			t.starts[c] += value[:1]
		}
	}
	return t
}

// routes converts what these tests' rules use.
func routes(cfg *config.Config) (rules []router.Rule) {
	for _, t := range cfg.Tables {
		r := router.Rule{
			Table: t.Table.String(), Preset: t.Preset, Topic: t.Topic, Key: t.Key, Value: t.Value, Columns: t.Columns,
			NullKey: t.NullKey, Tombstone: t.Tombstone, PartitionKey: t.PartitionKey,
		}
		for _, h := range t.Headers {
			r.Headers = append(r.Headers, router.HeaderRule(h))
		}
		rules = append(rules, r)
	}
	return rules
}

// propose decides as Propose does on a server with these tables. patterns are separated by spaces.
func propose(t *testing.T, mode, patterns string, tables ...*table) *Proposal {
	t.Helper()
	p := &Proposal{notes: map[string][]string{}, routes: routes, tables: tables}
	p.Config.Source.Mode = mode
	for text := range strings.FieldsSeq(patterns) {
		name, err := router.ParseTableName(text)
		if err != nil {
			t.Fatal(err)
		}
		m := &pattern{name: name}
		for _, one := range tables {
			switch {
			case !name.Covers(one.name(), false):
			case one.looksLikeOutbox():
				m.tables = append(m.tables, one)
			default:
				m.others = append(m.others, one.name().String())
				p.tables = slices.DeleteFunc(slices.Clone(p.tables), func(other *table) bool { return other == one })
			}
		}
		p.patterns = append(p.patterns, m)
	}
	if err := p.chooseRules(); err != nil {
		t.Fatal(err)
	}
	return p
}

// wantLine fails unless one of the lines contains want. "" stands for no lines.
func wantLine(t *testing.T, lines []string, want string) {
	t.Helper()
	if all := strings.Join(lines, "\n"); !strings.Contains(all, want) || want == "" && all != "" {
		t.Errorf("want %q in %q", want, lines)
	}
}
