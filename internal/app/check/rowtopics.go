package check

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/table/rowtopics"
	"outbox-relay/router"
)

// A table can hold rows for a topic that does not exist, or rows whose topic name is invalid. That is harmless if the
// relay never reads those rows, for example because they were discarded long ago. But if a snapshot or the poller is
// about to read them, the relay stalls or halts right after a check that has passed. This file calls such rows "due".

// topicSample describes the topics of the newest rows.
type topicSample struct {
	due     map[string]bool           // has each valid topic of the rows, and is true if one of the topic's rows is due
	invalid map[string]preflight.Item // for each table, the item about its rows without a valid topic
}

// sampleRowTopics reads the newest rows of the tables whose rows name their topics. stored may be nil. A table that
// cannot be read is left to other checks.
func sampleRowTopics(ctx context.Context, cfg *config.Config, stored *checkpoint.Checkpoint) topicSample {
	s := topicSample{due: map[string]bool{}, invalid: map[string]preflight.Item{}}
	routes := setup.Routes(cfg)
	rules, err := router.New(routes)
	if err != nil {
		return s
	}

	isDue := func(c *mysqlconn.Conn, name catalog.TableName) string {
		if !cfg.Source.Polls() {
			return snapshotCondition(cfg, router.TableName(name), stored)
		}
		if table, err := setup.MarkRules(cfg).Describe(ctx, c, name, true); err == nil {
			return table.Pending()
		}
		return ""
	}
	uses, read := rules.Topics(), map[router.TableName]bool{}
	for _, u := range uses {
		if u.Topic == "" && !read[u.Table] {
			read[u.Table] = true
			_ = rowtopics.EachRecent(ctx, setup.SourceRotation(cfg), routes, uses, u.Table, isDue,
				func(row rowtopics.Row) { s.add(cfg, row, stored == nil) })
		}
	}
	return s
}

// snapshotCondition returns the SQL condition for the rows of a table that a snapshot has yet to publish. It returns ""
// if there is no need to read the table, because the relay is already past its existing rows.
func snapshotCondition(cfg *config.Config, table router.TableName, stored *checkpoint.Checkpoint) string {
	rules := setup.RulesCovering(cfg, table, true)
	unread := func(t checkpoint.SnapshotTable) bool { return t.Table == table.String() }
	switch {
	case len(rules) == 0:
	case stored == nil && cfg.Source.Start != config.StartSnapshot:
		return "FALSE"
	case stored == nil, awaitsSnapshot(rules[0], stored),
		stored.Snapshot.Reading() && slices.ContainsFunc(stored.Snapshot.Tables, unread):
		return cmp.Or(rules[0].Snapshot.Where, "TRUE")
	}
	return ""
}

// add notes the topic of a row. A row that is not due matters only before the first start, when it is the only sign of
// what the application writes.
func (s topicSample) add(cfg *config.Config, row rowtopics.Row, firstStart bool) {
	switch p := row.Poison; {
	case !row.Selected && !firstStart:
	case row.Topic != "":
		s.due[row.Topic] = s.due[row.Topic] || row.Selected
	case p != nil && s.invalid[p.Table].State != preflight.Failed:
		state, what := checks.Warning, "a recent row has no valid topic, which makes it a poison row: "
		if row.Selected && setup.PoisonOfRule(cfg, p.Rule).Policy == config.PolicyHalt {
			state, what = checks.Failed, "a row that is waiting to be published has no valid topic, which halts the relay: "
		}
		step := problem.Do("correct such rows or the rule's topic; the filter |topic replaces invalid characters")
		s.invalid[p.Table] = areaRules.item(checks.New(state, "topics of", p.Table, what+p.Detail, step))
	}
}

// AboutRowTopic reports whether an item is about one topic that recent rows name. Its failure stalls only that topic.
func AboutRowTopic(i preflight.Item) bool {
	return i.ID.Is(checks.Kafka, checks.TopicExists) || i.ID.Is(checks.Kafka, checks.TopicWritable)
}

// withRowTopics completes the items about the topics of recent rows. An item fails if some of its rows are due, and the
// warning about a missing topic is removed if no row needs the topic. stored may be nil.
func withRowTopics(items []preflight.Item, s topicSample, stored *checkpoint.Checkpoint) (out []preflight.Item) {
	c := cmp.Or(stored, new(checkpoint.Checkpoint))
	for _, item := range items {
		topic := item.ID.Subject
		due, used := s.due[topic]
		skips := func(skip checkpoint.TopicSkip) bool { return skip.Snapshot && skip.Topic == topic }
		waits := func(w checkpoint.WaitingTopics) bool { return slices.Contains(w.Topics, topic) }

		switch {
		case AboutRowTopic(item) && due && !slices.ContainsFunc(c.TopicSkips, skips):
			item.State = preflight.Failed
			item.Detail += "; the relay has yet to publish those rows, so the topic would stall"
		case c.Stalled != nil && slices.ContainsFunc(c.Stalled.Waiting, waits):
		case item.ID.Is(checks.Kafka, checks.TopicExists) && !used:
			continue
		}
		out = append(out, item)
	}

	for _, table := range slices.Sorted(maps.Keys(s.invalid)) {
		out = append(out, s.invalid[table])
	}
	return out
}
