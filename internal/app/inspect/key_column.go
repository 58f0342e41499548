package inspect

import (
	"cmp"
	"regexp"
	"slices"

	"outbox-relay/config"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// keyOfOneColumn matches a template such as {aggregate_id} or {order_id|uuid}.
var keyOfOneColumn = regexp.MustCompile(`^\{(\w+)(\|[^{}]*)?\}$`)

// KeyColumns returns the selected tables by the column that is their records' key, where one column is.
func (in *Inspector) KeyColumns(s outboxread.Selection) map[string][]router.TableName {
	tables := map[string][]router.TableName{}
	for _, rule := range in.cfg.Tables {
		name := router.TableName{Schema: rule.Table.Schema, Name: rule.Table.Table}
		selected := func(t outboxread.Table) bool {
			return s.Covers(t.Name) && name.Covers(router.TableName(t.Name), in.rows.FoldCase)
		}
		if column := keyColumn(rule); column != "" && slices.ContainsFunc(in.rows.Tables, selected) &&
			!slices.Contains(tables[column], name) {
			tables[column] = append(tables[column], name)
		}
	}
	return tables
}

// AllCoveredBy reports whether each table matches one of some names or patterns.
func (in *Inspector) AllCoveredBy(names []router.TableName) bool {
	return !slices.ContainsFunc(in.rows.Tables, func(t outboxread.Table) bool {
		covers := func(name router.TableName) bool { return name.Covers(router.TableName(t.Name), in.rows.FoldCase) }
		return !slices.ContainsFunc(names, covers)
	})
}

func keyColumn(rule config.Table) string {
	const usual = "aggregate_id"
	switch m := keyOfOneColumn.FindStringSubmatch(rule.Key); {
	case m != nil:
		return m[1]
	case rule.Preset == config.PresetDebezium:
		return rule.Debezium.Key
	case rule.Key != "" || rule.Preset == config.PresetNone:
		return ""
	}
	if m := keyOfOneColumn.FindStringSubmatch("{" + cmp.Or(rule.Columns[usual], usual) + "}"); m != nil {
		return m[1]
	}
	return ""
}
