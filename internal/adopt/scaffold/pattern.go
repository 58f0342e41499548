package scaffold

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"outbox-relay/config"
	"outbox-relay/router"
)

// pattern is a pattern that init was given, with the tables that match it now.
type pattern struct {
	name   router.TableName
	tables []*table // at least one
	others []string // that do not look like an outbox
}

// whyListed returns why one rule cannot stand for the pattern, or "".
func (m *pattern) whyListed() string {
	first := m.tables[0]
	differing := slices.IndexFunc(m.tables, func(t *table) bool {
		rule := t.rule
		rule.Table = first.rule.Table
		return !reflect.DeepEqual(rule, first.rule)
	})
	switch {
	case len(m.others) > 0:
		return "it also matches " + m.others[0] + ", which does not look like an outbox"
	case differing >= 0:
		return fmt.Sprintf("%s and %s need different rules", first.rule.Table, m.tables[differing].rule.Table)
	case strings.Trim(m.name.Name, "%") == "":
		// The binlog also has the tables that this account cannot see, and the first row of one would halt the relay.
		return "a rule with it would take every table of a database for an outbox"
	}
	return ""
}

// writeRules derives the configuration's rules, their comments and the notices from the tables.
func (p *Proposal) writeRules() {
	for i := range p.Config.Tables {
		delete(p.notes, fmt.Sprintf("tables.%d", i))
	}
	p.Config.Tables, p.ruled, p.Notices = nil, nil, nil
	delete(p.notes, "tables")
	var kept []*pattern
	for _, m := range p.patterns {
		if why := m.whyListed(); why != "" {
			p.noteList(m, why)
			continue
		}
		// The relay refuses a rule whose rows an earlier one takes.
		if !slices.ContainsFunc(kept, func(k *pattern) bool { return k.name.Covers(m.name, p.foldCase) }) {
			kept = slices.DeleteFunc(kept, func(k *pattern) bool { return m.name.Covers(k.name, p.foldCase) })
			kept = append(kept, m)
		}
	}
	for _, t := range p.tables {
		if !slices.ContainsFunc(kept, func(m *pattern) bool { return m.name.Covers(t.name(), p.foldCase) }) {
			p.writeRule(t.name(), t)
		}
	}
	for _, m := range kept {
		p.writeRule(m.name, m.tables...)
	}
}

func (t *table) name() router.TableName {
	return router.TableName{Schema: t.rule.Table.Schema, Name: t.rule.Table.Table}
}

// noteList says that the tables of a pattern are listed one by one.
func (p *Proposal) noteList(m *pattern, why string) {
	what := fmt.Sprintf("Tables that match %s later are NOT published: add a rule for each.", m.name)
	reason := fmt.Sprintf("The pattern became a list, because %s.", why)
	p.Notices = append(p.Notices, what+" "+reason)
	others := m.others
	if len(others) > maxListed {
		others = append(others[:maxListed:maxListed], fmt.Sprintf("and %d more", len(others)-maxListed))
	}
	if len(others) > 0 {
		p.note("tables", "Left out, but init takes a table that you name: %s", strings.Join(others, ", "))
	}
}

// writeRule appends the rule that some tables share, with the comments of them all.
func (p *Proposal) writeRule(name router.TableName, tables ...*table) {
	path := fmt.Sprintf("tables.%d", len(p.Config.Tables))
	for _, rule := range tables[0].rules(config.TableName{Schema: name.Schema, Table: name.Name}) {
		p.Config.Tables = append(p.Config.Tables, rule)
		p.ruled = append(p.ruled, tables)
	}

	if name.IsPattern() {
		p.note(path, "Every table that matches is published, later ones too, so each must be an outbox. Matching now: %d.",
			len(tables))
		p.note(path, `"outbox-relay config grants" prints privileges that cover later tables.`)
	}
	var snapshot, omitted rowCount
	earlier := len(p.Notices)
	for _, t := range tables {
		snapshot += t.snapshotRows
		omitted += t.omittedRows
		for _, note := range slices.Concat(t.notes, t.cleanupNotes) {
			if !slices.Contains(p.notes[path], note) {
				p.note(path, "%s", note)
			}
		}
		for _, warning := range t.warnings {
			if !slices.Contains(p.Notices[earlier:], warning) {
				p.Notices = append(p.Notices, warning)
			}
		}
	}
	if snapshot > 0 {
		p.note(path, "The snapshot would now publish %s.", snapshot)
	}
	if omitted > 0 {
		p.Notices = append(p.Notices, fmt.Sprintf("%s of %s from before init will NOT be published. No column shows "+
			"whether a row was sent; to publish them all, run init with --set source.start=snapshot", omitted, name))
	}
}
