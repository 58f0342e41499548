package router

import (
	"regexp"
	"strings"
)

// TopicUse is the topic of one rule.
type TopicUse struct {
	// Rule is the index in [Options.Rules].
	Rule  int
	Table TableName
	// Topic is the name if it is fixed, and otherwise empty.
	Topic string
	// Template is the rule's topic as written, or the preset's.
	Template string
	// Subject is the subject of the rule's schema if it is fixed, and otherwise empty.
	Subject string
	matches *regexp.Regexp
}

// Matches reports whether the rule can produce a topic of this name.
func (u TopicUse) Matches(name string) bool { return u.matches.MatchString(name) }

// Topics lists the topics of the rules, in their order. Names that come from columns are not known before the rows are.
func (r *Router) Topics() []TopicUse {
	var out []TopicUse
	for _, rule := range r.rules {
		use := TopicUse{Rule: rule.index, Table: rule.table, Template: rule.topic.String(), matches: rule.topic.pattern()}
		if rule.debezium != nil {
			use.Template, use.matches = rule.debezium.Topic(), regexp.MustCompile(rule.debezium.TopicPattern())
		}
		use.Topic = rule.topic.resolve(rule.table, "")
		use.Subject = rule.subject.resolve(rule.table, use.Topic)
		out = append(out, use)
	}
	return out
}

// resolve returns the text of t if it is the same for every row, and otherwise "". topic is empty if it is not fixed.
func (t template) resolve(table TableName, topic string) string {
	var b strings.Builder
	for _, p := range t.parts {
		switch text, constant := p.constant(table); {
		case p.column == "":
			b.WriteString(p.literal)
		case constant && !table.IsPattern():
			b.WriteString(text)
		case p.written == topicVariable && p.plain() && topic != "":
			b.WriteString(topic)
		default:
			return ""
		}
	}
	return b.String()
}

// pattern returns a regular expression for every result of t. A column is taken to have at least one character.
func (t template) pattern() *regexp.Regexp {
	var b strings.Builder
	b.WriteByte('^')
	for _, p := range t.parts {
		if p.column == "" {
			b.WriteString(regexp.QuoteMeta(p.literal))
		} else {
			b.WriteString(".+")
		}
	}
	b.WriteByte('$')
	return regexp.MustCompile(b.String())
}
