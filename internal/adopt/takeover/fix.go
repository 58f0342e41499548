package takeover

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/router"
)

// fix returns the setting that mends a difference. pairs are all those of its rule.
func (c *comparison) fix(r *Result, d difference, first *pair, pairs []*pair) string {
	rule := fmt.Sprintf("tables[%d]", first.rule)
	template := commonTemplate(pairs, d.part)
	name, isHeader := strings.CutPrefix(d.part, headerPart)
	switch {
	case d.part == partitionPart:
		return partitionFix(r, first, rule)
	case first.rule < 0:
		return "give such rows a rule, or correct when and when_not"
	case d.part == copyPart:
		return "the relay publishes a row once; have the application write a row for each topic, or leave the topic " +
			"out of --topics if nothing needs it any more"
	case d.poison == router.ReasonNullValue && first.old.Value == nil:
		return "in " + rule + ", set tombstone: true"
	case d.poison == router.ReasonNullKey && first.old.Key == nil:
		return "in " + rule + ", set null_key: allow"
	case d.part == rowPart:
		return "correct " + rule + ", so that it can publish such rows"
	case c.IsDebezium(first.rule):
		return fmt.Sprintf(`in %s.debezium, correct %s; "outbox-relay config from-debezium" takes them from the connector`,
			rule, debeziumSettings(d.part))
	case isHeader && template == "":
		return "no column has its value; if consumers need it, have the application store it, and add it to " +
			rule + ".headers"
	case isHeader && d.absent:
		return fmt.Sprintf("in %s, add to headers: {name: %q, value: %q}", rule, name, template)
	case isHeader:
		return fmt.Sprintf("in %s, have only this header of its name: {name: %q, value: %q}; "+
			"preset: none drops those of a preset", rule, name, template)
	case d.part == keyPart && !slices.ContainsFunc(pairs, func(p *pair) bool { return p.old.Key != nil }):
		return fmt.Sprintf("in %s, remove key, and set null_key: allow; if it has a preset, set preset: none, "+
			"topic: %q and value: %q", rule, cmp.Or(commonTemplate(pairs, topicPart), first.old.Topic),
			cmp.Or(commonTemplate(pairs, valuePart), "{payload}"))
	case d.part == keyPart && first.old.Key == nil:
		return fmt.Sprintf("give the rows whose records have no key a rule before %s, with when and null_key: allow", rule)
	case d.part == valuePart && first.old.Value == nil:
		return fmt.Sprintf("in %s, set tombstone: true, and a value that is NULL for such rows", rule)
	case template != "":
		return fmt.Sprintf("in %s, set %s: %q", rule, d.part, template)
	case d.part == topicPart:
		return fmt.Sprintf("give these rows a rule before %s, with when and topic: %q", rule, first.old.Topic)
	}
	return fmt.Sprintf("no column or member has it in every row; in %s, set %s to a template that builds it "+
		"(docs/build/rules.md)", rule, d.part)
}

func partitionFix(r *Result, first *pair, rule string) string {
	switch {
	case first.hashed == nil:
		return "in " + rule + ", correct or remove partition"
	case len(r.Partitioners) > 0:
		return "set kafka.partitioner: " + strings.Join(r.Partitioners, ", or ")
	}
	return "no partitioner fits every record; if the old sender hashes something else, set partition_key or partition " +
		"in " + rule + "; if the topic has just got more partitions, compare again after new rows"
}

func debeziumSettings(part string) string {
	switch {
	case part == topicPart:
		return "route, topic_regex and topic_replacement"
	case part == keyPart:
		return "key and key_converter"
	case part == valuePart:
		return "value_converter and expand_json"
	case strings.HasPrefix(part, headerPart+"__debezium.context."):
		return "context_headers and topic_prefix"
	}
	return "additional and header_converter"
}
