package poisonread

import (
	"context"
	"errors"
	"slices"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/recordsize"
	"outbox-relay/internal/kafka/republish"
	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// CountPoisonRows reads the binlog after a checkpoint, and then the rows in their tables that would halt the relay. halts reports
// whether a rule's policy is halt. The caller sets Through and Resumes.
func (r Reader) CountPoisonRows(
	ctx context.Context, from *checkpoint.Checkpoint, haltsOnPoison func(rule int) bool,
) (*poisonrows.Count, error) {
	c := counter{Reader: r, from: from, haltsOnPoison: haltsOnPoison}
	return c.run(ctx, c.haltReason)
}

// CountStalledRows is Count for the rows that wait for a topic. One is corrected if it has another topic now.
func (r Reader) CountStalledRows(ctx context.Context, from *checkpoint.Checkpoint, topic string) (*poisonrows.Count, error) {
	c := counter{Reader: r, from: from, stalledTopic: topic}
	return c.run(ctx, c.stallReason)
}

type counter struct {
	Reader

	from          *checkpoint.Checkpoint
	haltsOnPoison func(rule int) bool // for Count
	stalledTopic  string              // for CountStalledRows

	count        *poisonrows.Count
	newestByName map[poisonrows.Name]poisonrows.Insert // the counted rows whose keys no later INSERT has
	limits       map[string]recordsize.Limit           // by topic
	meter        recordsize.Meter
	rec          router.Record
}

// run counts the INSERTs for which why returns a reason.
func (c *counter) run(
	ctx context.Context, reasonOf func(context.Context, *outboxread.Row) (router.Reason, error),
) (*poisonrows.Count, error) {
	c.count = &poisonrows.Count{LargestRecord: map[string]int{}, Limits: map[string]recordsize.Limit{}}
	c.newestByName, c.limits = map[poisonrows.Name]poisonrows.Insert{}, map[string]recordsize.Limit{}

	err := c.Server.ReadAfter(ctx, c.from, outboxread.Selection{}, func(row *outboxread.Row) error {
		reason, err := reasonOf(ctx, row)
		c.addInsert(row, reason)
		return err
	})
	if err != nil {
		return nil, err
	}

	if err := c.classifyInBatches(ctx, c.count.Rows, c.classify); err != nil {
		return nil, err
	}
	return c.count, nil
}

// haltReason returns "" unless the relay would halt at an INSERT.
func (c *counter) haltReason(ctx context.Context, row *outboxread.Row) (router.Reason, error) {
	routed, err := c.Rules.Record(ctx, row, &c.rec)
	poison, rejected := errors.AsType[*router.Poison](err)
	switch {
	case rejected && c.haltsOnPoison(poison.Rule):
		return poison.Reason, nil
	case rejected:
		return "", nil
	case !routed, row.HandledDuringStall(c.from, c.rec.Topic):
		return "", err
	}

	topic := c.rec.Topic
	c.count.LargestRecord[topic] = max(c.count.LargestRecord[topic], outboxread.BatchSize(&c.rec))
	if !c.haltsOnPoison(int(c.rec.Rule)) || !c.isTooLarge(ctx, &c.rec) {
		return "", nil
	}
	return poisonrows.TooLarge, nil
}

// stallReason returns "" unless an INSERT waits for the stalled topic. It frames nothing: that topic may have no schema.
func (c *counter) stallReason(_ context.Context, row *outboxread.Row) (router.Reason, error) {
	outcome, err := c.Rules.Route(row, row.Micros, &c.rec)
	switch {
	case outcome == 0:
		return "", err
	case outcome != router.Routed, c.rec.Topic != c.stalledTopic, row.HandledDuringStall(c.from, c.stalledTopic):
		return "", nil
	}
	return poisonrows.Stalled, nil
}

// isTooLarge measures a framed record, and notes the limit that it exceeds.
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

// addInsert takes an INSERT. If it has a reason, it counts as gone until its table shows otherwise.
func (c *counter) addInsert(row *outboxread.Row, reason router.Reason) {
	name := poisonrows.NameOf(&row.Row)
	delete(c.newestByName, name)
	if reason == "" {
		return
	}

	insert := poisonrows.Insert{
		Name: name, GTID: string(row.Position), Number: row.Number, CommitMicros: row.Micros, Reason: reason,
	}
	skipped := slices.ContainsFunc(c.from.Skips, func(s checkpoint.Skip) bool { return s.Position == insert.Position() })
	switch {
	case skipped:
	case len(c.count.Rows) == poisonrows.MaxRows:
		c.count.HasMore = true
	case name.ID == "":
		c.count.Rows = append(c.count.Rows, poisonrows.Row{Insert: insert, State: poisonrows.StillPoison})
	default:
		counted := poisonrows.Row{Insert: insert, State: poisonrows.Gone}
		if name.Key != "" && len(row.ID) > 0 {
			counted.ColumnID = loss.ID(string(row.ID))
		}
		c.count.Rows = append(c.count.Rows, counted)
		c.newestByName[name] = insert
	}
}

// classify takes what a table has under the key of a counted row. After a TRUNCATE, that can be a newer row.
func (c *counter) classify(ctx context.Context, row *poisonrows.Row, version *outboxread.Row) error {
	if c.newestByName[row.Name] != row.Insert {
		return nil
	}

	outcome, err := c.Rules.Route(version, row.CommitMicros, &c.rec)
	hasRecord := outcome == router.Routed && c.rec.Topic != c.stalledTopic
	if hasRecord {
		err = c.Rules.Encode(ctx, &c.rec)
	}

	switch {
	case hasRecord && err == nil && !c.isTooLarge(ctx, republish.Marked(&c.rec, time.Now())):
		row.State = poisonrows.Corrected
	case err == nil, errors.As(err, new(*router.Poison)):
		row.State = poisonrows.StillPoison
	default:
		return err
	}
	return nil
}
