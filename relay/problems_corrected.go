package relay

import (
	"maps"
	"slices"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/status"
)

// The relay publishes only INSERTs. If an application inserts a placeholder and fills it in with a later UPDATE,
// consumers miss the final values, so the checkpoint lists such rows in Checkpoint.Filled and the status reports them.
// An operator who corrects an unpublished row also runs an UPDATE, and the row gets into the same list. But a halt, a
// stall, a skip or a dead letter already reports that row. This file hides the second report from the status.
//
// The row stays in the checkpoint, because its inserted values can still reach Kafka. For example, a row waits for the
// misspelled topic "oder", and the operator corrects the row. If someone then creates "oder", the inserted values are
// published and the stall ends. The UPDATE is then an unpublished change of a delivered row, and must be reported.

// withoutCorrectedRows returns a copy of c whose Filled omits the rows that another problem already reports. The copy
// is only for display. st.Halt and st.Stall must already be set.
func (o *Options) withoutCorrectedRows(c *checkpoint.Checkpoint, st *status.Status) *checkpoint.Checkpoint {
	shown := *c
	shown.Filled = nil
	for _, n := range c.Filled {
		// n lists the updated rows of one table. Hide all of them if each of their topics is covered by another problem.
		// n.Topics has the topics of those rows, or is nil if they are not known.
		mayHaveRows := func(topic string) bool { return !o.topicRowsAlreadyListed(topic, n.Table, c, st) }
		if n.Topics != nil && !slices.ContainsFunc(n.Topics, mayHaveRows) {
			continue
		}

		// Kafka rejects an oversized row only after the pump has read further. The pump may even have read the operator's
		// UPDATE that shrank many such rows, while the halt reports only one of them.
		if haltsAtLargeRowOf(st, n.Table) {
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

// haltsAtLargeRowOf reports whether the relay is halted at a row of the table that is too large for its topic.
func haltsAtLargeRowOf(st *status.Status, table string) bool {
	return st.Halt != nil && st.Halt.PoisonReason == string(poison.TooLarge) && st.Halt.Table == table
}

// topicRowsAlreadyListed reports whether another problem covers all of a table's rows for a topic. That is the case if
// Kafka has never acknowledged a record for the topic, and its rows are either waiting or were skipped with the topic.
// The check needs no row ids, so it works even if there are more rows than a row list can store.
func (o *Options) topicRowsAlreadyListed(topic, table string, c *checkpoint.Checkpoint, st *status.Status) bool {
	// Ask the publisher, because c.TopicIDs learns of a topic's first record or its retirement only with the next save.
	if !o.Target.Cluster.Unwritten(topic) {
		return false
	}

	// The rows are still waiting for the topic, or a skip of a topic has discarded them or made dead letters of them. For
	// the last two, only the reason is checked, and not which topic was skipped.
	isTopic := func(t status.StalledTopic) bool { return t.Topic == topic }
	if st.Stall != nil && slices.ContainsFunc(st.Stall.Topics, isTopic) {
		return true
	}
	if n := c.Skipped.Of(table); n != nil && slices.Contains(n.Reasons, poison.ReasonTopicSkipped) {
		return true
	}
	return slices.Contains(o.Target.DeadLetters.Reasons(), poison.ReasonTopicSkipped)
}

// rowAlreadyListed reports whether the row with that id, from the row list n, is the halted row, is listed as skipped,
// or has a pending dead letter.
func (o *Options) rowAlreadyListed(n *rowlist.TableRows, id string, c *checkpoint.Checkpoint, st *status.Status) bool {
	// n identifies its rows by a primary key other than the id column. The other problems use the id column, which need
	// not be unique in such a table, so the two cannot be compared.
	if n.Key != nil {
		return false
	}

	if st.Halt != nil && st.Halt.Table == n.Table && loss.ID(st.Halt.ID) == id {
		return true
	}
	if skipped := c.Skipped.Of(n.Table); skipped != nil && skipped.IDs[id] > 0 {
		return true
	}

	// MayWait reports whether a row may have a pending dead letter. It is true for every id, even "", if the ids of some
	// pending dead letters are unknown. Its answer for a real id then proves nothing. It takes the id's plain value, which
	// SplitID decodes from the format of the row list.
	deadLetters := o.Target.DeadLetters
	allNamed := !deadLetters.MayWait(n.Table, "")
	return allNamed && deadLetters.MayWait(n.Table, loss.SplitID(id)[0])
}
