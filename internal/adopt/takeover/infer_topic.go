package takeover

import (
	"maps"
	"slices"

	"outbox-relay/config"
)

// routing is a column whose values the old sender looks up to choose the topic.
type routing struct {
	column string
	topics map[string]string // by value
}

// inferTopic sets the rule's topic. If that takes several rules, it returns their routing. Unless the sample is
// complete, other kinds of rows may go to topics that were not read, so only a template that is seen to vary is proved.
func (in *inference) inferTopic(complete bool) *routing {
	unproved := !complete && in.sent(topicPart).constant() && !in.agrees(topicPart)
	if unproved || slices.ContainsFunc(in.pairs, func(p *pair) bool { return p.differsIn(copyPart) }) {
		return nil
	}

	if topic := in.choose(topicPart, in.rule.Topic); topic.text != "" {
		in.rule.Topic = topic.text
		in.Proved = append(in.Proved, topicPart)
		return nil
	}

	r := in.findRouting()
	if r == nil || !complete || len(in.rule.When) > 0 { // such a rule would ignore the rows with other values
		return nil
	}
	in.Proved = append(in.Proved, topicPart)
	in.Warnings = append(in.Warnings, "each topic has its own rule; a row with another "+r.column+
		" halts the relay, so add the values that the existing publisher has not sent recently")
	return r
}

// findRouting returns the column with the fewest values that determines the topic, or nil.
func (s *sample) findRouting() (best *routing) {
	const leastRowsPerValue = 4 // on average; an id determines the topic too

	for _, one := range s.series {
		if !one.isColumn() {
			continue
		}
		topics := s.topicsBy(one.texts)
		if topics == nil || len(topics)*leastRowsPerValue > len(s.pairs) {
			continue
		}
		if best == nil || len(topics) < len(best.topics) {
			best = &routing{one.reference, topics}
		}
	}
	return best
}

// topicsBy returns the topic of each value. It returns nil if a value has two, or cannot be a kind of row.
func (s *sample) topicsBy(values texts) map[string]string {
	topics := map[string]string{}
	for i, value := range values {
		topic, seen := topics[string(value)]
		if seen && topic != s.pairs[i].old.Topic || !isPrintable(value) || transient.Match(value) {
			return nil
		}
		topics[string(value)] = s.pairs[i].old.Topic
	}
	return topics
}

// apply returns a copy of a rule for each topic. Without a routing, that is the rule itself.
func (r *routing) apply(rule config.Table) (rules []config.Table) {
	if r == nil {
		return []config.Table{rule}
	}

	values := map[string][]string{}
	for _, value := range slices.Sorted(maps.Keys(r.topics)) {
		values[r.topics[value]] = append(values[r.topics[value]], value)
	}
	for _, topic := range slices.Sorted(maps.Keys(values)) {
		rule.Topic = topic
		rules = append(rules, withCondition(rule, r.column, values[topic]...))
	}
	return rules
}

func withCondition(rule config.Table, column string, values ...string) config.Table {
	when := map[string][]string{column: values}
	maps.Copy(when, rule.When)
	rule.When = when
	return rule
}
