package poisonread

import (
	"context"
	"errors"
	"slices"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/recordsize"
	"outbox-relay/internal/kafka/republish"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// This file counts the rows that block a relay, at a halt or in a stall, so that fix can show them all and resolve them
// at once. A count first reads the binlog after the checkpoint, and collects the INSERTs. It then sets the state of
// each from the table's version, which is the row that the table has under the same primary key.
//
// A primary key can be used again, for example after a TRUNCATE. If a poison row has id 7 and a later INSERT also has
// id 7, the table's row 7 is not a correction of the poison row. The poison row then counts as Gone.

// CountPoisonRows returns the rows after a checkpoint at which the relay would halt, with their states. haltsOnPoison
// reports whether the poison policy of a rule is to halt.
//
// The caller must set two fields of the result: Through, the server's GTID set at the end of the count, and
// ResumesPermit, which says that an earlier permit covered transactions after the checkpoint.
func (r Reader) CountPoisonRows(
	ctx context.Context, from *checkpoint.Checkpoint, haltsOnPoison func(rule int) bool,
) (*permit.Count, error) {
	c := counter{Reader: r, from: from, haltsOnPoison: haltsOnPoison}
	return c.run(ctx, c.haltReason)
}

// CountStalledRows is like CountPoisonRows, but counts the rows that are waiting for a stalled topic. Such a row counts
// as corrected if the table's version can be published to another topic.
func (r Reader) CountStalledRows(
	ctx context.Context, from *checkpoint.Checkpoint, topic string,
) (*permit.Count, error) {
	c := counter{Reader: r, from: from, stalledTopic: topic}
	return c.run(ctx, c.stallReason)
}

// counter has the state of one count.
type counter struct {
	Reader

	from          *checkpoint.Checkpoint
	haltsOnPoison func(rule int) bool // set only by CountPoisonRows
	stalledTopic  string              // set only by CountStalledRows

	// count is the result. count.Limits has only the limits that a record has exceeded, whereas limits is a cache of all.
	count        *permit.Count
	newestByName map[poison.Name]permit.Insert // the counted rows whose keys no later INSERT has reused
	limits       map[string]recordsize.Limit   // the size limits that were read so far, by topic
	meter        recordsize.Meter              // measures a record as the publisher would encode it
	rec          router.Record                 // reused for each row
}

// run collects the INSERTs for which reasonOf returns a reason, and then sets their states from their tables.
func (c *counter) run(
	ctx context.Context, reasonOf func(context.Context, *outboxread.Row) (router.Reason, error),
) (*permit.Count, error) {
	c.count = &permit.Count{LargestRecord: map[string]int{}, Limits: map[string]recordsize.Limit{}}
	c.newestByName, c.limits = map[poison.Name]permit.Insert{}, map[string]recordsize.Limit{}

	// The empty Selection selects all rows. An error discards the whole count, so it does not matter that addInsert runs
	// before the error is returned.
	err := c.Server.ReadAfter(ctx, c.from, outboxread.Selection{}, func(row *outboxread.Row) error {
		reason, err := reasonOf(ctx, row)
		c.addInsert(row, reason)
		return err
	})
	if err != nil {
		return nil, err
	}

	// classifyInBatches calls classify only for the rows that have a version in their table. The others keep their state.
	if err := c.classifyInBatches(ctx, c.count.Rows, c.classify); err != nil {
		return nil, err
	}
	return c.count, nil
}

// haltReason returns the reason why the relay would halt at an INSERT, or "" if it would not halt. It also records the
// size of each topic's largest record.
func (c *counter) haltReason(ctx context.Context, row *outboxread.Row) (router.Reason, error) {
	// Record builds the row's record in c.rec, and encodes it with its schema. c.rec is valid only if routed is true.
	// Otherwise err is nil if the rules ignore the row, a *router.Poison if they reject it, and any other error if the
	// record could not be built.
	routed, err := c.Rules.Record(ctx, row, &c.rec)
	bad, rejected := errors.AsType[*router.Poison](err)
	switch {
	case rejected && c.haltsOnPoison(bad.Rule):
		return bad.Reason, nil
	case rejected: // the rule's poison policy handles the row without a halt
		return "", nil
	case !routed, row.HandledDuringStall(c.from, c.rec.Topic):
		// The row has no record, or the relay has already finished with the row while another topic's stall kept the
		// checkpoint back. The relay does not publish such a row again.
		return "", err
	}

	topic := c.rec.Topic
	c.count.LargestRecord[topic] = max(c.count.LargestRecord[topic], outboxread.BatchSize(&c.rec))
	// A valid record halts the relay only if it is too large for its topic, and its rule's poison policy is to halt.
	if !c.haltsOnPoison(int(c.rec.Rule)) || !c.isTooLarge(ctx, &c.rec) {
		return "", nil
	}
	return poison.TooLarge, nil
}

// stallReason returns permit.Stalled if an INSERT is waiting for the stalled topic, and otherwise "". It does not
// encode the record, because a missing schema may be the cause of the stall.
func (c *counter) stallReason(_ context.Context, row *outboxread.Row) (router.Reason, error) {
	outcome, err := c.Rules.Route(row, row.Micros, &c.rec)
	switch {
	case outcome == 0: // the rules could not be applied to the row's table
		return "", err
	case outcome != router.Routed, c.rec.Topic != c.stalledTopic, row.HandledDuringStall(c.from, c.stalledTopic):
		// The row has no record, goes to another topic, or was handled although the checkpoint is still before it.
		return "", nil
	}
	return permit.Stalled, nil
}

// isTooLarge reports whether a record exceeds the size limit of its topic, and if so adds that limit to the count. The
// record must already be encoded with its schema. If the limit is unknown or c.TopicLimit is nil, the zero Limit
// applies, which no record exceeds.
func (c *counter) isTooLarge(ctx context.Context, rec *router.Record) bool {
	limit, known := c.limits[rec.Topic]
	if !known && c.TopicLimit != nil {
		limit = c.TopicLimit(ctx, rec.Topic)
		c.limits[rec.Topic] = limit
	}

	exceeds := c.meter.Exceeds(rec, limit)
	if exceeds {
		c.count.Limits[rec.Topic] = limit
	}
	return exceeds
}

// addInsert adds a row to the count if reason is not empty. It must be called for every INSERT, even after the count is
// full, so that it can detect reused keys.
func (c *counter) addInsert(row *outboxread.Row, reason router.Reason) {
	// A Name is the row's table and primary key. name.ID has the key's values. name.Key has the names of the key's
	// columns, and is empty if the key is the column id. row.ID, in contrast, is the value of the id column.
	name := permit.NameOf(&row.Row)
	delete(c.newestByName, name)
	if reason == "" {
		return
	}

	insert := permit.Insert{
		Name: name, GTID: string(row.Position), Number: row.Number, CommitMicros: row.Micros, Reason: reason,
	}
	skipped := slices.ContainsFunc(c.from.Skips, func(s checkpoint.Skip) bool { return s.Position == insert.Position() })
	switch {
	case skipped: // the relay applies a stored skip before a permit, so it will not halt here
	case len(c.count.Rows) == permit.MaxRows:
		c.count.HasMore = true
	case name.ID == "": // a row without a key cannot be looked up, so it can never count as corrected
		c.count.Rows = append(c.count.Rows, permit.Row{Insert: insert, State: permit.StillPoison})
	default:
		// The row stays Gone unless classify finds its version.
		counted := permit.Row{Insert: insert, State: permit.Gone}
		// A skip lists a row under its id column, even if the primary key is something else.
		if name.Key != "" && len(row.ID) > 0 {
			counted.ColumnID = loss.ID(string(row.ID))
		}
		c.count.Rows = append(c.count.Rows, counted)
		c.newestByName[name] = insert
	}
}

// classify sets the state of a counted row from the table's version. The row is Corrected if that version has a valid
// record which fits its topic and does not go to the stalled topic. An error means that the state could not be
// determined, and ends the count.
func (c *counter) classify(ctx context.Context, row *permit.Row, version *outboxread.Row) error {
	// If a later INSERT has reused the key, version is a different row, and the counted row stays Gone.
	if c.newestByName[row.Name] != row.Insert {
		return nil
	}

	// A row from a table has no commit time, so the version is routed with the commit time of the INSERT.
	outcome, err := c.Rules.Route(version, row.CommitMicros, &c.rec)
	// In a poison count, stalledTopic is empty and so excludes no topic.
	hasRecord := outcome == router.Routed && c.rec.Topic != c.stalledTopic
	if hasRecord {
		err = c.Rules.Encode(ctx, &c.rec)
	}

	// The size is measured with the replay header (republish.Marked), because the relay adds it to a corrected row.
	switch {
	case hasRecord && err == nil && !c.isTooLarge(ctx, republish.Marked(&c.rec, time.Now())):
		row.State = permit.Corrected
	case err == nil, errors.As(err, new(*router.Poison)):
		// The table's version is ignored or rejected by the rules, is too large, or still goes to the stalled topic.
		row.State = permit.StillPoison
	default:
		return err
	}
	return nil
}
