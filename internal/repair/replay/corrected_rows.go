package replay

import (
	"cmp"
	"context"
	"errors"

	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/poisonrows/poisonread"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/router"
)

// corrected finds the tables' rows for the INSERTs that cannot be published. A first pass adds those INSERTs, survey
// looks them up, and later passes ask for their records in the same order.
type correctedRows struct {
	reader   poisonread.Reader
	rows     poisonrows.Rows
	indexes  map[poisonrows.RowPosition]int // in rows
	lookedUp bool
	versions *poisonrows.PermitCursor // once they are surveyed
}

func positionOf(row *outboxread.Row) poisonrows.RowPosition {
	return poisonrows.RowPosition{GTID: string(row.Position), Number: row.Number}
}

// currentName follows the renames of a row's table.
func (c *correctedRows) currentName(row *outboxread.Row) poisonrows.Name {
	name := poisonrows.NameOf(&row.Row)
	name.Table = router.TableName(c.reader.Rules.TableOf(row)).String()
	return name
}

// addPoisonRow notes an INSERT that cannot be published.
func (c *correctedRows) addPoisonRow(row *outboxread.Row) {
	name, at := c.currentName(row), positionOf(row)
	if c.lookedUp || name.ID == "" || len(c.rows) == poisonrows.MaxRows {
		return
	}

	insert := poisonrows.Insert{Name: name, GTID: at.GTID, Number: at.Number, CommitMicros: row.Micros}
	c.indexes[at] = len(c.rows)
	c.rows = append(c.rows, poisonrows.Row{Insert: insert, State: poisonrows.Gone})
}

// lookUpInTables finds out what has become of the rows. After an error, none has a stand-in or counts as deleted.
func (c *correctedRows) lookUpInTables(ctx context.Context, selected outboxread.Selection) error {
	err := c.reader.ClassifyByRouting(ctx, c.rows)
	if err == nil && len(c.rows.In(poisonrows.Gone)) < len(c.rows) {
		err = c.detectReusedKeys(ctx, selected)
	}
	c.lookedUp, c.versions = err == nil, poisonrows.NewPermitCursor(&poisonrows.Permit{Rows: c.rows}, c.reader.ReadVersions)
	return err
}

// detectReusedKeys counts a row as gone if any later INSERT has its key, selected or not. It must follow the read of the
// tables. If a key is used again even later, the row's checksum differs.
func (c *correctedRows) detectReusedKeys(ctx context.Context, selected outboxread.Selection) error {
	if err := backoff.Sleep(ctx, outboxread.CommitDelay); err != nil {
		return err
	}

	var unreadErr error
	source := c.reader.Rules
	source.OnUnreadable = func(l loss.Loss) { unreadErr = errors.New("their ids may have been used again: " + l.Detail) }
	defer func() { source.OnUnreadable = nil }()

	indexByName := map[poisonrows.Name]int{}
	toTheEnd := outboxread.Selection{Since: selected.Since, Table: selected.Table}
	err := source.ReadBinlog(ctx, toTheEnd, func(row *outboxread.Row) error {
		name := c.currentName(row)
		if i, reused := indexByName[name]; reused {
			c.rows[i].State = poisonrows.Gone
		}
		if i, listed := c.indexes[positionOf(row)]; listed {
			indexByName[name] = i
		}
		return nil
	})
	return cmp.Or(err, unreadErr)
}

// hasState reports whether the survey has found an INSERT's row in a state. s may be nil.
func (c *correctedRows) hasState(row *outboxread.Row, state poisonrows.State) bool {
	if c == nil || !c.lookedUp {
		return false
	}
	i, listed := c.indexes[positionOf(row)]
	return listed && c.rows[i].State == state
}

// correctedRecord returns the unframed record of an INSERT's row, or nil unless that is corrected and as it was surveyed.
func (c *correctedRows) correctedRecord(ctx context.Context, row *outboxread.Row) (*router.Record, error) {
	if !c.hasState(row, poisonrows.Corrected) {
		return nil, nil
	}

	_, rec, err := c.versions.ConsumeRow(ctx, c.rows[c.indexes[positionOf(row)]].Insert)
	if errors.Is(err, poisonrows.ErrRowChanged) {
		return nil, nil
	}
	return rec, err
}
