package takeover

import (
	"context"
	"slices"

	"outbox-relay/internal/adopt/watch"
	"outbox-relay/internal/readback/outboxread"
)

// This file reads the other version of some rows. The relay routes a row's INSERT, but only the table shows what the
// old sender has done with the row since.

// maxLookedUp bounds the rows without a record that are looked up in the table.
const maxLookedUp = 200

// Fates is what has become of the compared rows. Each row is the SQL condition of its key.
type Fates struct {
	Sent    []string // have a record
	Stamped []string // have none, although they are marked as sent
	Gone    bool     // most of Sent have left the table
}

// readFates sets c.fates and c.waiting, if the table has a key.
func (c *comparison) readFates(ctx context.Context, pairs []*pair) (err error) {
	if len(c.Table.Key) == 0 {
		return nil
	}
	meeting := func(keys []string, where string) (found []string) {
		if err == nil {
			found, err = watch.Meeting(ctx, c.Options.Options, c.Outbox, keys, where)
		}
		return found
	}

	f := &c.fates
	for _, p := range pairs {
		f.Sent = append(f.Sent, p.key)
	}
	// Debezium reads the binlog, so it is not what deletes the rows.
	readsBinlog := (&sample{pairs: pairs}).fromRouter() || slices.ContainsFunc(pairs, (*pair).isUnrouted)
	f.Gone = !readsBinlog && 2*len(meeting(f.Sent, "TRUE")) < len(f.Sent)

	unsent, _, newer := c.passedOver()
	switch {
	case c.Table.Pending != "":
		marked := "(" + c.Table.Pending + ") IS NOT TRUE"
		c.waiting, f.Stamped = meeting(keysOf(unsent), c.Table.Pending), meeting(keysOf(unsent), marked)
		if last := meeting(keysOf(newer), marked); len(last) > 0 && !c.Records.Outdated(ctx) {
			f.Stamped = append(f.Stamped, last...)
		}
	case f.Gone:
		c.waiting = meeting(keysOf(unsent), "TRUE")
	}
	return err
}

func keysOf(rows []listedRow) (keys []string) {
	for _, r := range rows[:min(len(rows), maxLookedUp)] {
		keys = append(keys, r.key)
	}
	return keys
}

// readInserts pairs a record with its row's INSERT where the conditions decide otherwise for that, and learns which
// columns the old sender updates. It reads the binlog only if there is a condition to check or to advise.
func (c *comparison) readInserts(ctx context.Context, pairs []*pair) error {
	unsent, sent, _ := c.passedOver()
	suspects := c.markedAlike(unsent, sent)
	column, _ := c.kindOf(c.steadyColumns(), suspects, sent)
	if !c.HasConditions && (column == "" || c.isAsInserted(column, suspects, sent)) {
		return nil
	}

	pairOf, wanted := map[string]*pair{}, map[string]bool{}
	for _, p := range pairs {
		pairOf[p.row], wanted[p.row] = p, true
	}
	for _, r := range suspects {
		wanted[r.name] = true
	}

	return c.Records.Inserts(ctx, c.Options.Options, c.Outbox, wanted, func(row *outboxread.Row) error {
		name := c.Table.Name(row)
		c.noteInsert(name, c.kinds.of(row))
		p := pairOf[name]
		if p == nil || !c.HasConditions {
			return nil
		}

		with, _, err := c.route(ctx, row)
		if err != nil {
			return err
		}
		if inserted := with(p.old); inserted.rule != p.rule || inserted.differsIn(rowPart) != p.differsIn(rowPart) {
			inserted.sources, inserted.updated = p.sources, true
			*p = *inserted
		}
		return nil
	})
}

// noteInsert compares the values of a row's INSERT with those in the table.
func (c *comparison) noteInsert(name string, values map[string]uint16) {
	c.inserted[name] = true
	now := c.fromTable.rows[name].values
	for column := range now {
		c.updated[column] = c.updated[column] || values[column] != now[column]
	}
}

// steadyColumns returns those that the old sender is not known to update.
func (c *comparison) steadyColumns() []string {
	return slices.DeleteFunc(slices.Clone(c.Table.Columns), func(column string) bool {
		return c.isStatus(column) || slices.Contains(c.Changing, column) || c.updated[column]
	})
}

// isAsInserted reports whether one of steadyColumns is known to have told two kinds of rows apart at their INSERTs.
func (c *comparison) isAsInserted(column string, unsent, sent []listedRow) bool {
	seen := func(r listedRow) bool { return r.fromBinlog || c.inserted[r.name] }
	return column == c.Table.RouteColumn || slices.ContainsFunc(unsent, seen) && slices.ContainsFunc(sent, seen)
}
