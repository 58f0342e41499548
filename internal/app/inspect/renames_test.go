package inspect

import (
	"slices"
	"strings"
	"testing"

	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// configWith has a rule for each word, which is a table of shop. A colon adds its from.
func configWith(rules string) *config.Config {
	cfg := new(config.Config)
	for rule := range strings.FieldsSeq(rules) {
		table, from, _ := strings.Cut(rule, ":")
		cfg.Tables = append(cfg.Tables, config.Table{Table: config.TableName{Schema: "shop", Table: table}, From: from})
	}
	return cfg
}

func TestTheBinlogIsSearchedOnlyIfARenameWouldMatter(t *testing.T) {
	for name, c := range map[string]struct {
		before, after string
		want          bool
	}{
		"no change":                 {"first%", "first%", false},
		"a rule is removed":         {"first% other", "other", false},
		"a new table with from":     {"first%", "first% second:snapshot second", false},
		"a new pattern":             {"first%", "second%", false},
		"a new table without from":  {"first%", "first% second", true},
		"a name replaces a name":    {"first", "second:latest", true},
		"a name replaces a pattern": {"first%", "second:latest", true},
	} {
		watched, cfg := setup.NamesOf(configWith(c.before)), configWith(c.after)
		if got := needsSearch(cfg, watched, tablesOutside(setup.NamesOf(cfg), watched)); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestTheRulesThatRunUntilAnUnreadRenameIsPassed(t *testing.T) {
	for name, c := range map[string]struct{ before, renamedTo, after, want string }{
		"the pattern is replaced":     {"first% other", "second", "second other", "first other"},
		"the pattern stays":           {"first%", "second", "second first% second", "first%"},
		"the old name stays":          {"first", "second", "first second", "first"},
		"another table is added":      {"first%", "second", "first% third", "first% third"},
		"a new pattern has the table": {"first%", "second", "second sec%", "second sec%"},
		"the table had no rule":       {"other", "second", "second", "second"},
		"only the case changes":       {"first%", "FIRST", "FIRST", "FIRST"},
	} {
		watched, cfg := setup.NamesOf(configWith(c.before)), configWith(c.after)
		unread := rulehistory.Renames{Tables: []rulehistory.TableRename{{
			From: router.TableName{Schema: "shop", Name: "first"},
			To:   router.TableName{Schema: "shop", Name: c.renamedTo},
			Read: new(gtid.Set),
		}}}

		plan := RenamePlan{unread: NewNames{}}
		plan.addUnreadUnwatchedRenamed(cfg, watched, tablesOutside(setup.NamesOf(cfg), watched), unread)

		var got []string
		for _, rule := range plan.Awaited().WithOldNames(cfg).Tables {
			got = append(got, rule.Table.Table)
		}
		if !slices.Equal(got, strings.Fields(c.want)) {
			t.Errorf("%s: the rules are for %q, want %q", name, got, c.want)
		}
	}
}
