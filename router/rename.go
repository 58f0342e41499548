package router

import (
	"maps"
	"slices"
	"strings"
)

// presetColumns are the keys of [Rule.Columns].
var presetColumns = []string{
	"id", "aggregate_type", "aggregate_id", "event_type", "payload", idempotencyKey, HeadersColumn, RowIDHeader,
}

// renames compiles [Rule.Columns] into c.renamed and c.omitted.
func (c *compiler) renames(in map[string]string, preset string) {
	switch {
	case len(in) == 0:
		return
	case preset == "debezium":
		c.fault("columns", "not used by preset debezium: set debezium.id, key, route and payload")
	case preset == "none":
		c.fault("columns", "has no effect with preset none")
	}
	c.renamed = map[string]part{}
	for _, name := range slices.Sorted(maps.Keys(in)) {
		p, err := parseBare(in[name])
		switch {
		case !slices.Contains(presetColumns, name):
			c.fault("columns."+name, "not a column of the preset: use %s", strings.Join(presetColumns, ", "))
		case err != nil:
			c.fault("columns."+name, "%v", err)
		case in[name] == Omitted && (name == HeadersColumn || name == RowIDHeader):
			c.omitted = append(c.omitted, name)
		case name == HeadersColumn && len(p.filters) > 0:
			c.fault("columns."+name, "takes one column without filter, or %s", Omitted)
		default:
			c.renamed[name] = p
		}
	}
}

// rename puts the table's columns into a template of the preset.
func (c *compiler) rename(t template) template {
	for i, p := range t.parts {
		if own, ok := c.renamed[p.column]; ok && p.plain() {
			t.parts[i] = own
		}
	}
	return t
}
