package scaffold

import (
	"cmp"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/naming"
	"outbox-relay/router"
)

// The parts of a rule that the old sender's records can prove. Any proof settles aboutRule.
const (
	aboutTopic = "topic"
	aboutKey   = "key"
	aboutValue = "value"
	aboutRule  = "rule"
)

// guessed is a note or a step that holds only until the records prove a part of the rule.
type guessed struct{ part, text string }

// assume is note for a guess.
func (t *table) assume(part, format string, args ...any) {
	t.note(format, args...)
	t.guesses = append(t.guesses, guessed{part, t.notes[len(t.notes)-1]})
}

// doubt is ask for a guess.
func (t *table) doubt(part, format string, args ...any) {
	t.ask(format, args...)
	t.guesses = append(t.guesses, guessed{part, t.steps[len(t.steps)-1]})
}

// Proof is what the old sender's records show of a rule.
type Proof struct {
	Rules                  []config.Table // that replace it, if there are any
	Proved                 []string       // "topic", "key", "value", or a reference with uuid_swapped
	Notes, Warnings, Steps []string
}

// Recorded has the usual status of the rows that the old sender has a record of, by column.
type Recorded struct {
	Inserted map[string]string // in the binlog
	Now      map[string]string // in the table

	// Sent and Stamped select some rows by their keys: with a record, and marked without one.
	Sent, Stamped []string
	// Gone is set if the sent rows were deleted after their commit.
	Gone bool
}

// ProveStatus notes what the records show of a table. The tables of one rule and definition share it, as they share
// their samples. Call it before TakeOver.
func (p *Proposal) ProveStatus(name router.TableName, r Recorded) {
	for _, tables := range p.ruled {
		own := slices.IndexFunc(tables, func(t *table) bool { return t.name().Covers(name, p.foldCase) })
		if own < 0 {
			continue
		}

		for _, t := range tables {
			if len(t.recorded.Now) == 0 && t.sameDefinition(tables[own]) {
				t.recorded.Inserted, t.recorded.Now = r.Inserted, r.Now
			}
			t.recorded.Gone = t.recorded.Gone || r.Gone
		}
		tables[own].recorded.Sent, tables[own].recorded.Stamped = r.Sent, r.Stamped
	}
}

// Guess returns the rule with an index, with templates in place of the preset outbox.
func (p *Proposal) Guess(index int) config.Table {
	rule, t := p.Config.Tables[index], p.ruled[index][0]
	if rule.Preset != config.PresetOutbox {
		return rule
	}
	template := func(name string) string { return "{" + cmp.Or(rule.Columns[name], name) + "}" }

	var headers []config.Header
	for _, name := range []string{"id", "event_type", "aggregate_type", "idempotency_key"} {
		if rule.Columns[name] != "" || t.find(name) != nil {
			headers = append(headers, config.Header{Name: name, Value: template(name)})
		}
	}
	rule.Headers = slices.Concat(headers, rule.Headers)
	isNamed := func(h config.Header) bool { return strings.EqualFold(h.Name, router.HeadersColumn) }
	if c := t.find(router.HeadersColumn); c != nil && t.presetSpreads(c) && !slices.ContainsFunc(rule.Headers, isNamed) {
		rule.Headers = append(rule.Headers, config.Header{Name: "*", Value: "{" + readable(c) + "}"})
	}
	rule.Topic = cmp.Or(rule.Topic, "outbox.event.{"+cmp.Or(rule.Columns["aggregate_type"], "aggregate_type")+"|topic}")
	rule.Key, rule.Value = template("aggregate_id"), template("payload")
	rule.Preset, rule.Columns = config.PresetNone, nil
	return rule
}

// Publishes reports whether the rule with an index is that of a table.
func (p *Proposal) Publishes(index int, name router.TableName) bool {
	return slices.ContainsFunc(p.ruled[index], func(t *table) bool { return t.name().Covers(name, p.foldCase) })
}

// Adopt replaces guesses with proofs, which are listed by the index of their rule. Call it once, after TakeOver.
func (p *Proposal) Adopt(proofs map[int]Proof) {
	for index, tables := range p.ruled {
		proof := proofs[index]
		if err := tryRules(tables, proof.Rules); err != nil {
			p.ask(tables[0], "the rule is a guess, because the one that fits the records is not valid: %v", err)
			continue
		}

		for _, t := range tables {
			t.warnings = append(t.warnings, proof.Warnings...)
			if len(proof.Rules) > 0 {
				p.adopt(t, proof)
			}
		}
		for _, step := range proof.Steps {
			p.ask(tables[0], "%s", step)
		}
	}
	p.writeRules()
}

func tryRules(tables []*table, rules []config.Table) error {
	for _, t := range tables {
		trial := *t
		trial.proved = rules
		if err := trial.bindError(); err != nil && len(rules) > 0 {
			return err
		}
	}
	return nil
}

func (p *Proposal) adopt(t *table, proof Proof) {
	t.proved = proof.Rules

	isSettled := func(text string) bool {
		return slices.ContainsFunc(t.guesses, func(g guessed) bool {
			return g.text == text && (g.part == aboutRule || slices.Contains(proof.Proved, g.part))
		})
	}
	p.Steps = slices.DeleteFunc(p.Steps, isSettled)
	others := slices.DeleteFunc(t.notes, isSettled)

	t.notes = []string{"Built from the existing publisher's recent records."}
	open := slices.DeleteFunc([]string{aboutTopic, aboutKey, aboutValue}, func(part string) bool {
		return slices.Contains(proof.Proved, part)
	})
	if len(open) > 0 {
		t.note("Still guessed from the columns: the %s.", strings.Join(open, " and the "))
	}
	t.notes = append(t.notes, proof.Notes...)
	t.noteUnused()
	t.notes = append(t.notes, others...)
}

// rules returns the proved rules, or else the guessed one, under a name.
func (t *table) rules(name config.TableName) []config.Table {
	rules := slices.Clone(t.proved)
	if len(rules) == 0 {
		rules = append(rules, t.rule)
	}
	for i := range rules {
		rules[i].Table = name
		if i > 0 { // the first rule's applies, and a copy would have to follow each edit
			rules[i].AfterPublish, rules[i].Snapshot = config.AfterPublish{}, config.Snapshot{}
		}
	}
	return rules
}

// senderWords name the columns in which a sender keeps its own state.
const senderWords = "attempt attempts retry retries tries locked lease leased claimed"

// changing returns the names of the columns that a sender seems to update.
func (t *table) changing() (found []string) {
	unsent := t.readSending().unsent
	for _, c := range t.all(func(c *event.Column) bool { return !c.PrimaryKey }) {
		isMark := strings.Contains(unsent, sqlname.Quote(c.Name))
		isSetLater := (isTime(c) || isNumber(c)) && c.Nullable && naming.HasWord(c.Name, naming.SentWords)
		if isMark || isSetLater || naming.HasWord(c.Name, senderWords) || t.facts(c).OnUpdate {
			found = append(found, c.Name)
		}
	}
	return found
}
