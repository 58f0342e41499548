package fromdebezium

import (
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"

	"outbox-relay/binlog/wildcard"
)

// maxTables bounds the tables and patterns that a list stands for.
const maxTables = 2000

// table is a name or a pattern with %. The zero value is one that the user has to fill in.
type table struct{ schema, name string }

func (t table) String() string { return t.schema + "." + t.name }

// tables returns what the connector's lists of tables and databases select.
func (t *translator) tables() (tables []table) {
	key := t.in.first("table.include.list", "table.whitelist")
	includeKey := t.databaseList("database.include.list", "database.whitelist")
	excludeKey := t.databaseList("database.exclude.list", "database.blacklist")
	if key == "table.whitelist" && !t.legacy() {
		t.note("Debezium 2 and later ignore table.whitelist and read every table: check that it names each outbox")
	}
	included, excluded := t.names(includeKey), t.names(excludeKey)
	seen := map[string]bool{strings.ToLower(t.in["signal.data.collection"]): true}
	for _, name := range t.names(key) {
		one, ok := splitTable(name)
		if !ok {
			t.lose(key, "%s does not name a database and a table: write the rule's table as schema.table", name)
			continue
		}
		for _, one.schema = range t.narrow(one.schema, included, includeKey) {
			if wildcard.Is(one.schema) && len(excluded) > 0 {
				t.lose(excludeKey, "a pattern cannot exclude databases here: name those of %s", one)
			}
			if id := strings.ToLower(one.String()); !seen[id] && !anyCovers(excluded, one.schema) {
				tables, seen[id] = append(tables, one), true
			}
		}
		if len(tables) > maxTables {
			t.lose(key, "it stands for more than %d tables: write a pattern with %%", maxTables)
			return []table{{}}
		}
	}
	if len(tables) == 0 {
		t.lose(key, "it names no outbox table in the included databases: fill in the rule's table")
		return []table{{}}
	}
	return tables
}

// databaseList returns the key that the connector reads. Honoring one that it ignores would drop outbox tables.
func (t *translator) databaseList(key, old string) string {
	if t.legacy() {
		return t.in.first(key, old)
	}
	if t.in[old] != "" {
		t.leave(old, "Debezium 2 and later ignore it")
	}
	return key
}

func anyCovers(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return wildcard.Match(p, name, true) })
}

// narrow returns the included databases that a name or pattern stands for.
func (t *translator) narrow(schema string, included []string, key string) (schemas []string) {
	if len(included) == 0 || anyCovers(included, schema) {
		return []string{schema}
	}
	for _, database := range included {
		if wildcard.Match(schema, database, true) {
			schemas = append(schemas, database)
		} else if wildcard.Is(schema) && wildcard.Is(database) {
			t.lose(key, "the patterns %s and %s cannot be combined: name the databases", schema, database)
		}
	}
	return schemas
}

// splitTable cuts a name at its dot. Without one, the dot is among what the only wildcard matches.
func splitTable(name string) (table, bool) {
	if !strings.Contains(name, ".") && strings.Count(name, "%") == 1 {
		name = strings.Replace(name, "%", "%.%", 1)
	}
	schema, rest, _ := strings.Cut(name, ".")
	return table{schema, rest}, schema != "" && rest != "" && !strings.Contains(rest, ".")
}

// names turns a list of regular expressions into names and patterns with %.
func (t *translator) names(key string) (names []string) {
	for _, item := range split(t.get(key)) {
		var expanded []string
		if re, err := syntax.Parse(item, syntax.Perl); err == nil && !javaClass.MatchString(item) {
			expanded = expand(re)
		}
		if expanded == nil || len(names)+len(expanded) > maxTables {
			t.lose(key, "%.200s cannot be written as at most %d names or patterns with %%: list what it matches",
				item, maxTables)
			break
		}
		names = append(names, expanded...)
	}
	return names
}

// javaClass finds unions and intersections of character classes, which Go would read differently.
var javaClass = regexp.MustCompile(`\[[^\]]*(\[|&&)`)

// expand lists what a regular expression matches, or returns nil if it cannot. A lone dot is taken for the separator.
func expand(re *syntax.Regexp) (all []string) {
	const longestName = 4 * (64 + 1 + 64)
	switch re.Op {
	case syntax.OpEmptyMatch, syntax.OpBeginText, syntax.OpEndText:
		return []string{""}
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return []string{"."}
	case syntax.OpLiteral:
		text := string(re.Rune)
		if re.Flags&syntax.FoldCase != 0 {
			text = strings.ToLower(text)
		}
		if !wildcard.Is(text) && len(text) <= longestName {
			return []string{text}
		}
	case syntax.OpCharClass:
		for bounds := range slices.Chunk(re.Rune, 2) {
			for r := bounds[0]; r <= bounds[1]; r++ {
				all = append(all, string(r))
				if r == wildcard.Any || len(all) > maxTables {
					return nil
				}
			}
		}
	case syntax.OpStar, syntax.OpPlus:
		if op := re.Sub[0].Op; op == syntax.OpAnyChar || op == syntax.OpAnyCharNotNL {
			return []string{"%"}
		}
	case syntax.OpQuest:
		all = []string{""}
		fallthrough
	case syntax.OpCapture, syntax.OpAlternate:
		for _, sub := range re.Sub {
			more := expand(sub)
			all = append(all, more...)
			if more == nil || len(all) > maxTables {
				return nil
			}
		}
	case syntax.OpConcat:
		all = []string{""}
		for _, sub := range re.Sub {
			all = product(all, expand(sub))
			if all == nil || len(re.Sub) > longestName || len(all[0]) > longestName {
				return nil
			}
		}
	}
	return all
}

// product joins each head with each tail. It returns nil if there would be too many.
func product(heads, tails []string) (all []string) {
	if len(heads)*len(tails) > maxTables {
		return nil
	}
	for _, head := range heads {
		for _, tail := range tails {
			all = append(all, head+tail)
		}
	}
	return all
}
