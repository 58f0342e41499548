package verify

import (
	"slices"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// To change the type of a column, some tools drop it and add it again. That empties it in rows that were delivered.

// maxTopicAlternatives bounds the forms of a row whose topic is not known any more.
const maxTopicAlternatives = 100

// topicColumnMayBeEmptied reports whether a row's topic may come from a column that was emptied.
func (ts *topicSet) topicColumnMayBeEmptied(row *outboxread.Row, f *expectedRecord) bool {
	switch {
	case ts.list[f.topic].Partitions > 0, row.FromBinlog, !f.matchesRule:
		return false
	case !f.ids.has(hasID), f.state.has(awaitsPolling | isFailedOrSkipped):
		return false
	case ts.window != nil && !ts.isPolling(): // the audit compares its INSERT
		return false
	case f.rec.Topic == "":
		return row.State == outboxread.Published
	}
	return slices.ContainsFunc(row.Cells, func(c event.Cell) bool { return c.State == event.CellValue && len(c.Raw) == 0 })
}

// addTopicAlternatives gives a row a form for each topic that its rule can name.
func (r *run) addTopicAlternatives(row *outboxread.Row, d *expectedSet) {
	rec := d.rec
	for _, topic := range r.topics.topicsOfRule(ruleID{d.rules.Router, int(rec.Rule)}) {
		rec.Topic = topic
		f := expectedRecord{
			entry: r.builder.hasher.entryOf(&rec), positionHash: d.positionHash, matchesRule: true,
			rec: router.Record{Topic: topic, Key: rec.Key, Partition: rec.Partition, Rule: rec.Rule},
		}
		f.setRow(row)
		f.origin = d.origin
		f.millis = d.millis
		f.routing |= usesEarlierRules | mustNotBeRepaired | d.routing&hasEmptyKey
		f.inexact |= headersMayDiffer | d.inexact&valueMayDiffer
		d.alternatives = append(d.alternatives, f)
	}
}

type ruleID struct {
	router *router.Router
	index  int
}

// topicsOfRule returns the existing topics that match a rule's template.
func (ts *topicSet) topicsOfRule(rule ruleID) []string {
	if topics, known := ts.ruleTopics[rule]; known {
		return topics
	}
	uses := slices.DeleteFunc(rule.router.Topics(), func(u router.TopicUse) bool { return u.Rule != rule.index })
	topics, _ := ts.Cluster.Topics() // fails only after Close
	topics = slices.DeleteFunc(topics, func(name string) bool {
		return len(uses) == 0 || !uses[0].Matches(name) || slices.Contains(ts.DeadLetterTopics, name)
	})
	slices.Sort(topics)
	ts.ruleTopics[rule] = topics[:min(len(topics), maxTopicAlternatives)]
	return ts.ruleTopics[rule]
}
