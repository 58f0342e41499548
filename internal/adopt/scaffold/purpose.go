package scaffold

import (
	"fmt"
	"slices"
	"strings"

	"outbox-relay/internal/adopt/production"
	"outbox-relay/internal/mysql/sqlname"
)

var notePath = strings.NewReplacer("[", ".", "]", "")

// ForProduction adds the recommended settings, except those that the user has chosen. What it cannot know becomes a
// comment. Call it last.
func (p *Proposal) ForProduction(chosen func(key string) bool, hasSender bool) {
	p.requireRowImage()

	deletes := !p.Config.Source.Polls() && p.prepareCleanup(hasSender)
	for _, s := range production.Lacking(&p.Config) {
		switch {
		case s.Key == production.Cleanup && !deletes, chosen(s.Key):
		case s.Apply == nil:
			p.note("", "For production, also set %s: {%s}. It %s.", s.Section, strings.Join(s.Lines, ", "), s.Why)
		default:
			s.Apply()
			key, _, _ := strings.Cut(s.Lines[0], ":")
			p.note(notePath.Replace(s.Section)+"."+key, "This %s.", s.Why)
		}
	}
}

// prepareCleanup reports whether the delayed delete suits all tables. If not, it tells the user why.
func (p *Proposal) prepareCleanup(hasSender bool) bool {
	if hasSender || slices.ContainsFunc(p.tables, func(t *table) bool { return t.isQueue }) {
		p.Notices = append(p.Notices, "no cleanup is set, because an existing publisher may still need the rows; "+
			"once that publisher has stopped for good, add the line that check prints")
		return false
	}

	suits := true
	for _, t := range p.tables {
		t.cleanupNotes = nil
		if !t.hasKey() {
			p.ask(t, "the cleanup needs a primary key. Add one, and run init again: %s", t.addKey())
			suits = false
		}
	}
	p.writeRules()
	return suits
}

func (t *table) hasKey() bool { return len(t.all(isKey)) > 0 }

// addKey returns the statement that gives the table a primary key.
func (t *table) addKey() string {
	if t.autoIncrement != "" {
		return fmt.Sprintf("ALTER TABLE %s ADD PRIMARY KEY (%s)", t.quotedName(), sqlname.Quote(t.autoIncrement))
	}

	name := "id"
	for t.find(name) != nil {
		name = "row_" + name
	}
	return fmt.Sprintf("ALTER TABLE %s ADD %s BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY", t.quotedName(), name)
}
