package config

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
)

// inRules matches the key paths within a list of rules.
var inRules = regexp.MustCompile(`^(?:sources\[\d+\]\.)?tables\[\d+\]`)

// ruleList is the top-level tables, or those of one entry of sources.
type ruleList struct {
	path  string
	rules []Table // shares its elements with the Config
	polls bool    // a source polls with these rules
}

// at returns the key path of a rule.
func (l ruleList) at(i int) string { return fmt.Sprintf("%s[%d]", l.path, i) }

func (c *Config) sharedRules() ruleList {
	polls := c.polls()
	if slices.ContainsFunc(c.Sources, NamedSource.sharesRules) {
		polls = slices.ContainsFunc(c.Sources, func(s NamedSource) bool { return s.sharesRules() && s.Polls() })
	}
	return ruleList{path: "tables", rules: c.Tables, polls: polls}
}

func (c *Config) ownRules(source int) ruleList {
	s := &c.Sources[source]
	return ruleList{path: fmt.Sprintf("sources[%d].tables", source), rules: s.Tables, polls: s.Polls()}
}

// ruleLists returns the shared list and that of each entry. Any may be empty.
func (c *Config) ruleLists() []ruleList {
	lists := []ruleList{c.sharedRules()}
	for i := range c.Sources {
		lists = append(lists, c.ownRules(i))
	}
	return lists
}

// completeRules fills in what rules inherit. section is the part of the merged layers that has the list.
func (c *collector) completeRules(l ruleList, section map[string]any, poison Poison) {
	written, _ := section["tables"].([]any)
	otherwise := map[TableName]string{}
	for i := range l.rules {
		t := &l.rules[i]
		rule, _ := written[i].(map[string]any)
		own, _ := rule["poison"].(map[string]any)
		if _, ok := own["policy"]; !ok {
			t.Poison.Policy = poison.Policy
		}
		if _, ok := own["topic"]; !ok {
			t.Poison.Topic = poison.Topic
		}
		if _, ok := own["park_keys"]; !ok {
			t.Poison.ParkKeys = poison.ParkKeys && t.Poison.Policy == PolicyDeadLetter
		}
		if t.Otherwise == "" {
			continue
		}
		if first, ok := otherwise[t.Table]; ok && first != t.Otherwise {
			c.add(l.at(i)+".otherwise", "set it once", "%s already has otherwise: %s", t.Table, first)
		}
		otherwise[t.Table] = t.Otherwise
	}
	for i := range l.rules {
		t := &l.rules[i]
		t.Otherwise = cmp.Or(otherwise[t.Table], PolicyPoison)
		if t.OnUpdate == "warn" { // the default stays empty, so that writing it out does not change the stored rules
			t.OnUpdate = ""
		}
	}
}

// requireRules checks that every source has a rule.
func (c *collector) requireRules(cfg *Config) {
	const hint = "name at least one outbox table"
	if !slices.ContainsFunc(cfg.Sources, func(s NamedSource) bool { return !s.sharesRules() }) {
		c.require(len(cfg.Tables) > 0, "tables", hint)
		return
	}
	for i, s := range cfg.Sources {
		path := cfg.ownRules(i).path
		if s.sharesRules() {
			c.require(len(cfg.Tables) > 0, path, hint+", here or in the top-level tables")
		} else {
			c.check(len(s.Tables) > 0, path, hint+", or remove the key to use the top-level tables", "is empty")
		}
	}
}

// rules checks a list, and copies each table's settings from its first rule to the others.
func (c *collector) rules(l ruleList) {
	firstRule := map[TableName]int{}
	for i := range l.rules {
		t, path := &l.rules[i], l.at(i)
		c.table(t, path)
		first, again := firstRule[t.Table]
		if !again {
			firstRule[t.Table] = i
			continue
		}
		if _, given := c.origins[path+".snapshot"]; !given {
			t.Snapshot = l.rules[first].Snapshot
		}
		c.check(t.Snapshot == l.rules[first].Snapshot, path+".snapshot",
			"write it under "+l.at(first)+" alone, the first rule of the table", "differs from that of another rule")
	}
	c.tablePolling(l)
	c.afterPublish(l)
}
