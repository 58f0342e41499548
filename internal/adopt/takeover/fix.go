package takeover

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/router"
)

// fix returns the setting that mends a difference. s has all the pairs of its rule.
func (c *comparison) fix(r *Result, d difference, first *pair, s *sample) string {
	rule := fmt.Sprintf("tables[%d]", first.rule)
	best := s.best(d.part)
	template := best.text
	name, isHeader := strings.CutPrefix(d.part, headerPart)
	name = strings.ReplaceAll(name, "${env:", "$${env:") // the advice is pasted into the configuration

	switch {
	case d.part == partitionPart:
		return c.partitionFix(r, first, rule, s)
	case d.part == tracePart:
		return fmt.Sprintf("in %s.debezium, set trace_column: %q", rule, first.cutTrace())
	case d.part == rowPart && first.updated:
		return "the relay sees a row as it was inserted; remove from when and when_not each column that the existing " +
			"publisher updates, and select the existing rows with snapshot.where"
	case first.rule < 0:
		return "add a rule for such rows, or correct when and when_not"
	case d.part == copyPart:
		return "the relay publishes a row once; have the application write a row for each topic, or leave the topic " +
			"out of --topics if nothing needs it any more"
	case d.poison == router.ReasonNullValue && first.old.Value == nil:
		return "in " + rule + ", set tombstone: true"
	case d.poison == router.ReasonNullKey && first.old.Key == nil:
		return "in " + rule + ", set null_key: allow"
	case d.part == rowPart:
		return "correct " + rule + ", so that it can publish such rows"
	case c.IsDebezium(first.rule) && first.isUnrouted():
		return "the connector has no Outbox Event Router, so " + rule + " needs preset: none and templates; " + initWrites
	case c.IsDebezium(first.rule):
		return fmt.Sprintf(`in %s.debezium, correct %s; "outbox-relay config from-debezium" takes them from the connector`,
			rule, debeziumSettings(d.part))
	case s.fromRouter():
		return useFromDebezium
	case isHeader && !canBeNamed(name):
		return "a rule cannot have a header with this name"
	case isHeader && isEventHeader(name) && s.areCloudEvents() && (template != "" || name == timeHeader):
		return "these are CloudEvents; in " + rule + ", set preset: cloudevents and its options; " + initWrites
	case isHeader && template == "":
		return "no column contains this header's value; if consumers need it, have the application store it, " +
			"and add it to " +
			rule + ".headers; if it can be derived from a column such as the event's type, copy the rule for each value " +
			"instead, with a when and a constant header; if consumers do not need it, for example because it is the " +
			"time of sending, " +
			"you can switch despite that difference"
	case isHeader && d.absent:
		return fmt.Sprintf("in %s, add to headers: {name: %q, value: %q}", rule, name, template)
	case isHeader:
		return fmt.Sprintf("in %s, replace all headers of this name with: {name: %q, value: %q}; "+
			"preset: none removes the headers that a preset adds", rule, name, template)
	case d.part == keyPart && s.sent(keyPart).allNull():
		return fmt.Sprintf("in %s, remove key, and set null_key: allow; if it has a preset, set preset: none, "+
			"topic: %q and value: %q", rule, cmp.Or(s.best(topicPart).text, first.old.Topic),
			"{"+cmp.Or(s.best(valuePart).reference, "payload")+"}")
	case d.part == keyPart && first.old.Key == nil:
		return copyOf(rule) + "a when for the rows whose records have no key, no key, and null_key: allow"
	case d.part == valuePart && first.old.Value == nil:
		return fmt.Sprintf("in %s, set tombstone: true, and a value that is NULL for such rows", rule)
	case d.part == valuePart && template != "" && best.reference == "": // it has text from the payloads
		return "the existing publisher builds the value from several columns; " + initWrites
	case d.part == valuePart && template == "" && s.areStructuredEvents():
		return "these are CloudEvents with an attribute that no column contains; in " + rule + ", preset: " +
			"cloudevents with " +
			`mode: structured comes closest; compare the records of "outbox-relay run --dry-run" yourself`
	case template != "":
		return fmt.Sprintf("in %s, set %s: %q", rule, d.part, template) + otherChoice(s.templates(d.part))
	case d.part == topicPart:
		return copyOf(rule) + fmt.Sprintf("a when for these rows, and topic: %q", first.old.Topic)
	case d.part == valuePart:
		if _, unfit := s.envelope(); len(unfit) > 0 {
			return unfitAdvice(unfit) + `; "outbox-relay init --topics" drafts the other members`
		}
	}
	return fmt.Sprintf("no column or JSON member contains this value in every row; in %s, set %s to a template "+
		"that builds it "+
		"(docs/build/rules.md)", rule, d.part)
}

func unfitAdvice(paths []string) string {
	return "no column matches " + listed(paths) + " in the existing publisher's value; have the application store " +
		"what consumers " +
		"need from those fields, and add it to the rule's value; if they need none of it, you can switch despite " +
		"that difference"
}

const initWrites = `"outbox-relay init --topics" writes such a rule`

// copyOf begins the advice to add a rule. A rule inherits nothing, and those of one table must agree in many settings.
func copyOf(rule string) string { return "put a copy of all of " + rule + " before it; give the copy " }

func otherChoice(found []template) string {
	if len(found) < 2 {
		return ""
	}
	return fmt.Sprintf("; the records also fit %q", found[1].text)
}

func (c *comparison) partitionFix(r *Result, first *pair, rule string, s *sample) string {
	set := func(fit PartitionerFit) string {
		setting := "kafka.partitioner: " + strings.Join(fit.Names, ", or ")
		if c.HasOthers && !slices.Contains(fit.Names, c.Partitioner) {
			return "move this table to a separate relay with " + setting + "; in this file, that setting would also " +
				"move the keys of the other tables, which is right only if their existing publishers use it too"
		}
		if c.HasOthers {
			return "keep kafka.partitioner"
		}
		return "set " + setting
	}

	switch p, found := s.findPlacement(); {
	case first.hashed == nil:
		return "in " + rule + ", correct or remove partition"
	case len(r.partitioners.Names) > 0:
		return set(r.partitioners)
	case p.partition != "":
		return fmt.Sprintf("in %s, set partition: %q", rule, p.partition)
	case p.emptyIn != "":
		return "the existing publisher hashes " + p.emptyIn + ", or the key where that is empty; " + initWrites
	case p.partitionKey != "":
		return fmt.Sprintf("in %s, set partition_key: %q, and %s", rule, p.partitionKey, set(p.fit))
	case found && !same(first.hashed, first.old.Key):
		return "in " + rule + ", remove partition_key, and " + set(p.fit)
	}
	return "no partitioner fits every record; if the existing publisher hashes something else, set partition_key " +
		"or partition " +
		"in " + rule + "; if the topic was recently given more partitions, compare again after new rows have been published"
}
