package replay

import (
	"cmp"
	"context"
	"errors"

	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/repair/poisonread"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/router"
)

// This file lets a replay publish a corrected row from its table, in place of an INSERT that cannot be published. The
// binlog has only the inserted values, so the replay would otherwise leave out a row that the operator has corrected.
//
// A row is looked up by its primary key, and keys can be reused, for example after a TRUNCATE. If a poison row has id 7
// and a later INSERT also has id 7, the table's row 7 is a different row, and must not be published as the correction.

// correctedRows finds the corrected rows for one replay. It works in three steps. While Replayer.Plan first reads the
// binlog, addUnpublishable collects the INSERTs that cannot be published. lookUpInTables then gives each row a state:
// Corrected, StillPoison or Gone. During each later read of the binlog, correctedRecord returns the record to publish
// in place of an INSERT.
type correctedRows struct {
	reader   poisonread.Reader
	rows     permit.Rows                // the INSERTs that cannot be published, in commit order
	indexes  map[permit.RowPosition]int // the index of each INSERT in rows
	lookedUp bool                       // lookUpInTables has succeeded, so the states in rows are valid
	versions *permit.Cursor             // reads the corrected rows in batches; set by lookUpInTables
}

func positionOf(row *outboxread.Row) permit.RowPosition {
	return permit.RowPosition{GTID: string(row.Position), Number: row.Number}
}

// currentName returns the table and primary key of a binlog row. If the table has been renamed since the INSERT, the
// result has the table's current name.
func (c *correctedRows) currentName(row *outboxread.Row) poison.Name {
	name := permit.NameOf(&row.Row)
	name.Table = router.TableName(c.reader.Rules.TableOf(row)).String()
	return name
}

// addUnpublishable collects an INSERT that cannot be published. The row starts as Gone, until it is found in its table.
// The call has no effect after the lookup, for a row without a key, or once permit.MaxRows rows are collected.
func (c *correctedRows) addUnpublishable(row *outboxread.Row) {
	name, at := c.currentName(row), positionOf(row)
	if c.lookedUp || name.ID == "" || len(c.rows) == permit.MaxRows {
		return
	}

	insert := permit.Insert{Name: name, GTID: at.GTID, Number: at.Number, CommitMicros: row.Micros}
	c.indexes[at] = len(c.rows)
	c.rows = append(c.rows, permit.Row{Insert: insert, State: permit.Gone})
}

// lookUpInTables sets the state of each collected row from its table. If it fails, no row counts as corrected or as
// deleted.
func (c *correctedRows) lookUpInTables(ctx context.Context, selected outboxread.Selection) error {
	err := c.reader.ClassifyByRouting(ctx, c.rows)
	// ClassifyByRouting has changed the state of each row that it found in its table. If all rows are still Gone, none
	// could be mistaken for a correction, and the binlog need not be read again.
	if err == nil && len(c.rows.In(permit.Gone)) < len(c.rows) {
		err = c.detectReusedKeys(ctx, selected)
	}

	// No permit is sent to the relay here. The cursor is used only to read the rows in batches and to detect changes.
	c.lookedUp, c.versions = err == nil,
		permit.NewCursor(&permit.Permit{Rows: c.rows}, c.reader.ReadVersions)
	return err
}

// detectReusedKeys reads the binlog to its end, and sets a row to Gone if a later INSERT has the same key, even if the
// replay does not select that INSERT. It must be called after the tables were read, so that the binlog includes every
// row that was seen there. If a key is reused later still, the row's checksum changes, which correctedRecord detects.
func (c *correctedRows) detectReusedKeys(ctx context.Context, selected outboxread.Selection) error {
	// MySQL shows a committed row a moment before it lists the transaction as executed.
	if err := backoff.Sleep(ctx, outboxread.CommitDelay); err != nil {
		return err
	}

	// A part of the binlog that cannot be read could hide a reused key, so it makes the lookup fail.
	var unreadErr error
	source := c.reader.Rules
	source.OnUnreadable = func(l loss.Loss) { unreadErr = errors.New("their ids may have been used again: " + l.Detail) }
	defer func() { source.OnUnreadable = nil }()

	indexByName := map[poison.Name]int{}
	toTheEnd := outboxread.Selection{Since: selected.Since, Table: selected.Table}
	err := source.ReadBinlog(ctx, toTheEnd, func(row *outboxread.Row) error {
		// indexByName has the keys of the collected INSERTs that this read has already seen. It is checked before the current
		// row is added, so that a row does not count as reusing its own key.
		name := c.currentName(row)
		if i, reused := indexByName[name]; reused {
			c.rows[i].State = permit.Gone
		}
		if i, listed := c.indexes[positionOf(row)]; listed {
			indexByName[name] = i
		}
		return nil
	})
	return cmp.Or(err, unreadErr)
}

// hasState reports whether the lookup has found the row of an INSERT to be in the given state. c may be nil.
func (c *correctedRows) hasState(row *outboxread.Row, state permit.State) bool {
	if c == nil || !c.lookedUp {
		return false
	}
	i, listed := c.indexes[positionOf(row)]
	return listed && c.rows[i].State == state
}

// correctedRecord returns the record of the corrected row for an INSERT. The record is not yet encoded with a schema.
// The result is nil if the row is not corrected, or has changed since the lookup.
func (c *correctedRows) correctedRecord(ctx context.Context, row *outboxread.Row) (*router.Record, error) {
	if !c.hasState(row, permit.Corrected) {
		return nil, nil
	}

	// ConsumeRow advances the cursor, and reads the next batch of rows from the tables when necessary.
	_, rec, err := c.versions.ConsumeRow(ctx, c.rows[c.indexes[positionOf(row)]].Insert)
	if errors.Is(err, permit.ErrRowChanged) {
		return nil, nil
	}
	return rec, err
}
