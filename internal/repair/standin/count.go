package standin

import (
	"context"
	"errors"
	"slices"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/badrows"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// Count reads the binlog after a checkpoint, and then the rejected rows in their tables. halts reports whether a rule's
// policy is halt. The caller sets Through and Resumes.
func (r Reader) Count(
	ctx context.Context, from *checkpoint.Checkpoint, halts func(rule int) bool,
) (*badrows.Count, error) {
	c := counter{
		rules: r.Rules, skips: from.Skips, halts: halts,
		count: &badrows.Count{Largest: map[string]int{}}, newest: map[badrows.Name]badrows.Insert{},
	}
	add := func(row *outboxread.Row) error { return c.add(ctx, row) }
	if err := r.Server.ReadAfter(ctx, from, outboxread.Selection{}, add); err != nil {
		return nil, err
	}

	for rows := range slices.Chunk(c.count.Rows, badrows.BatchRows) {
		classify := func(i int, version *outboxread.Row) error { return c.classify(ctx, &rows[i], version) }
		if err := r.eachVersion(ctx, rows, classify); err != nil {
			return nil, err
		}
	}
	return c.count, nil
}

type counter struct {
	rules *outboxread.Reader
	skips []checkpoint.Skip
	halts func(rule int) bool

	count  *badrows.Count
	newest map[badrows.Name]badrows.Insert // the counted rows whose keys no later INSERT has
	rec    router.Record
}

// add takes an INSERT. If it is rejected, it counts as gone until its table shows otherwise.
func (c *counter) add(ctx context.Context, row *outboxread.Row) error {
	name := badrows.NameOf(&row.Row)
	delete(c.newest, name)

	routed, err := c.rules.Record(ctx, row, &c.rec)
	bad, rejected := errors.AsType[*router.Poison](err)
	switch {
	case routed:
		c.count.Largest[c.rec.Topic] = max(c.count.Largest[c.rec.Topic], outboxread.BatchSize(&c.rec))
		return nil
	case !rejected:
		return err
	}

	insert := badrows.Insert{
		Name: name, GTID: string(row.Position), Number: row.Number, CommitMicros: row.Micros, Reason: bad.Reason,
	}
	skipped := slices.ContainsFunc(c.skips, func(s checkpoint.Skip) bool { return s.Position == insert.Position() })
	switch {
	case skipped, !c.halts(bad.Rule):
	case len(c.count.Rows) == badrows.MaxRows:
		c.count.More = true
	case name.ID == "":
		c.count.Rows = append(c.count.Rows, badrows.Row{Insert: insert, State: badrows.StillBad})
	default:
		c.count.Rows = append(c.count.Rows, badrows.Row{Insert: insert, State: badrows.Gone})
		c.newest[name] = insert
	}
	return nil
}

// classify takes what a table has under the key of a counted row. After a TRUNCATE, that can be a newer row.
func (c *counter) classify(ctx context.Context, row *badrows.Row, version *outboxread.Row) error {
	row.Sum, row.Size = sumOf(version.Cells), version.Size
	if c.newest[row.Name] != row.Insert {
		return nil
	}

	outcome, err := c.rules.Route(version, row.CommitMicros, &c.rec)
	if outcome == router.Routed {
		err = c.rules.Encode(ctx, &c.rec)
	}
	switch {
	case outcome == router.Routed && err == nil:
		row.State = badrows.Corrected
	case err == nil, errors.As(err, new(*router.Poison)):
		row.State = badrows.StillBad
	default:
		return err
	}
	return nil
}
