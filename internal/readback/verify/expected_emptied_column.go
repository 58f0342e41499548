package verify

import (
	"slices"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// To change the type of a column, some migration tools drop the column and add it again, which empties it in existing
// rows. If a rule takes the topic from that column, rows that were delivered seem to belong to a topic that does not
// exist. For example, with the template "outbox.event.{aggregate_type}", a row that went to "outbox.event.order" yields
// "outbox.event.". To avoid calling such a row missing, run.rowAdder gives it an extra expected record for each
// existing topic that matches the template. The row's record can then be found by its id.

// maxTopicAlternatives limits the number of topics in which such a row is looked for.
const maxTopicAlternatives = 100

// topicColumnMayBeEmptied reports whether the topic of f, a row's expected record, may come from an emptied column.
func (ts *topicSet) topicColumnMayBeEmptied(row *outboxread.Row, f *expectedRecord) bool {
	switch {
	case ts.list[f.topic].Partitions > 0, row.FromBinlog, !f.matchesRule:
		// The topic exists, the row still has the values of its INSERT, or no rule gives it a topic.
		return false
	case !f.ids.has(hasID), f.state.has(awaitsPolling | isFailedOrSkipped):
		// The record could not be found without an id, or the row has not been published: it is waiting to be polled, has
		// failed or was skipped.
		return false
	case ts.audit != nil && !ts.isPolling():
		// In binlog mode, the audit compares the row's INSERT instead.
		return false
	case f.rec.Topic == "":
		// The row yields no valid topic. If it is marked as published, it must have had one.
		return row.State == outboxread.Published
	}
	// The topic's name is valid, but the topic does not exist. Any column that is empty but not NULL may be the cause.
	return slices.ContainsFunc(row.Cells, func(c event.Cell) bool { return c.State == event.CellValue && len(c.Raw) == 0 })
}

// addTopicAlternatives adds to d an expected record for each existing topic that the row's rule can produce. These
// records are guesses, so a repair must not publish them. Their headers may use the emptied column, and so may differ.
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
		f.kafkaMillis = d.kafkaMillis
		f.routing |= usesEarlierRules | mustNotBeRepaired | d.routing&hasEmptyKey
		f.inexact |= headersMayDiffer | d.inexact&valueMayDiffer
		d.alternatives = append(d.alternatives, f)
	}
}

// ruleID identifies a rule by its router, which stands for one version of the rules, and its index in that version.
type ruleID struct {
	router *router.Router
	index  int
}

// topicsOfRule returns up to maxTopicAlternatives existing topics that match a rule's template, apart from dead-letter
// topics. The result is cached.
func (ts *topicSet) topicsOfRule(rule ruleID) []string {
	if topics, known := ts.ruleTopics[rule]; known {
		return topics
	}

	// Topics lists the topic templates of all rules. Keep only this rule's.
	uses := slices.DeleteFunc(rule.router.Topics(), func(u router.TopicUse) bool { return u.Rule != rule.index })
	topics, _ := ts.Cluster.Topics() // fails only if the cluster connection was closed
	topics = slices.DeleteFunc(topics, func(name string) bool {
		return len(uses) == 0 || !uses[0].Matches(name) || slices.Contains(ts.DeadLetterTopics, name)
	})

	slices.Sort(topics)
	ts.ruleTopics[rule] = topics[:min(len(topics), maxTopicAlternatives)]
	return ts.ruleTopics[rule]
}
