package relay

import (
	"maps"
	"slices"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
)

// An operator corrects an unpublished row with an UPDATE, which looks like a placeholder that is filled in. Such a row
// is left to the problem that lists it as unpublished. It stays in Checkpoint.Filled, because its inserted values can
// still reach Kafka: once a misspelled topic is created, the stall ends and the UPDATE is an edit of a delivered row.

// withoutCorrectedRows returns a copy of c for the list of problems. st must have its halt and its stall.
func (o *Options) withoutCorrectedRows(c *checkpoint.Checkpoint, st *Status) *checkpoint.Checkpoint {
	shown := *c
	shown.Filled = nil
	for _, n := range c.Filled {
		mayHaveRows := func(topic string) bool { return !o.topicRowsAlreadyListed(topic, n.Table, c, st) }
		if n.Topics != nil && !slices.ContainsFunc(n.Topics, mayHaveRows) {
			continue
		}
		if st.haltsAtLargeRowOf(n.Table) { // it has read on, perhaps as far as the UPDATE that has shrunk many such rows
			continue
		}

		n.IDs = maps.Clone(n.IDs)
		maps.DeleteFunc(n.IDs, func(id string, _ int64) bool { return o.rowAlreadyListed(&n, id, c, st) })
		if n.Count() > 0 {
			shown.Filled = append(shown.Filled, n)
		}
	}
	return &shown
}

func (st *Status) haltsAtLargeRowOf(table string) bool {
	return st.Halt != nil && st.Halt.PoisonReason == string(poisonrows.TooLarge) && st.Halt.Table == table
}

// topicRowsAlreadyListed reports whether a topic has never taken a record, and a problem lists rows that have waited for one.
// That needs no ids, so it holds for any number of rows.
func (o *Options) topicRowsAlreadyListed(topic, table string, c *checkpoint.Checkpoint, st *Status) bool {
	written := o.Wiring.Topics
	if written == nil || c.TopicIDs != "" && !written.Lacks(topic) {
		return false
	}

	if st.Stall != nil && slices.ContainsFunc(st.Stall.Topics, func(t StalledTopic) bool { return t.Topic == topic }) {
		return true
	}
	if n := c.Skipped.Of(table); n != nil && slices.Contains(n.Reasons, reasonTopicSkipped) {
		return true
	}
	return o.Wiring.DeadLetters != nil && slices.Contains(o.Wiring.DeadLetters.Reasons(), reasonTopicSkipped)
}

// rowAlreadyListed reports whether the halt, the skipped rows or a waiting dead letter have the id of one of n's rows.
func (o *Options) rowAlreadyListed(n *rowlist.TableRows, id string, c *checkpoint.Checkpoint, st *Status) bool {
	if n.Key != nil { // they name rows by the column id, which need not be unique then
		return false
	}

	if st.Halt != nil && st.Halt.Table == n.Table && loss.ID(st.Halt.ID) == id {
		return true
	}
	if skipped := c.Skipped.Of(n.Table); skipped != nil && skipped.IDs[id] > 0 {
		return true
	}
	deadLetters := o.Wiring.DeadLetters
	allNamed := deadLetters != nil && !deadLetters.MayWait(n.Table, "") // otherwise any row may have one
	return allNamed && deadLetters.MayWait(n.Table, loss.SplitID(id)[0])
}
