package outboxread

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/router"
)

// By default, MySQL's binlog has no column names. To learn which columns a table had at an old position, the binlog
// reader must first search the rest of the binlog for DDL. The server therefore sends the binlog twice: once for the
// search and once for the rows.
//
// This file avoids the search by assuming that the tables had their current columns all along. If the read reaches the
// end of the binlog without finding DDL for an outbox table, the assumption was correct. Otherwise the caller discards
// the rows and reads again in the usual way. The trace command and FindMinIDs read the binlog like this.

// ErrReadAgain means that the rows from ReadBinlogOnce may be wrong. The caller must discard them and use ReadBinlog.
var ErrReadAgain = errors.New("the binlog cannot be read with today's columns")

// unchangedColumns records that the outbox tables had the same columns at every position between from and to. A later
// read that starts between these positions can use the columns without searching for DDL.
type unchangedColumns struct {
	from, to *gtid.Set
	columns  json.RawMessage // the column layouts, in the format of Checkpoint.Columns
}

// at returns the column layouts at a position, or nil if they are not known for that position.
func (c *unchangedColumns) at(position *gtid.Set) json.RawMessage {
	if c.columns == nil || !position.ContainsSet(c.from) || !c.to.ContainsSet(position) {
		return nil
	}
	return c.columns
}

// ReadBinlogOnce is like ReadBinlog, but transfers half as much. It ignores s.Until, because it must check the binlog
// for DDL up to the end. A visited row may have its values under the wrong column names, so the caller must not act on
// any row until ReadBinlogOnce has returned nil. After ErrReadAgain, the caller must use ReadBinlog.
func (r *Reader) ReadBinlogOnce(ctx context.Context, s Selection, visit func(*Row) error) error {
	r.announceBinlog(ctx, s)

	err := r.readWithCurrentColumns(ctx, s, followDDL, visit)
	if err != nil && !errors.Is(err, ErrPurged) { // any other error may be caused by wrong columns
		return ErrReadAgain
	}
	return err
}

// readWithCurrentColumns visits the selected rows from s.Since to the end of the binlog, assuming the current columns.
// It returns ErrReadAgain at DDL that may have changed those columns. If the binlog includes column names, nothing
// needs to be assumed, and mode decides whether DDL ends the read.
func (r *Reader) readWithCurrentColumns(ctx context.Context, s Selection, mode onDDL, visit func(*Row) error) error {
	start, err := r.Binlog.PositionAt(ctx, s.Since)
	if err != nil {
		return err
	}

	// Look up the columns at the server's current position. The nil says that no layouts are known in advance.
	now, err := r.Executed(ctx)
	if err != nil {
		return err
	}
	columns, err := r.ColumnsAt(ctx, now, nil)
	if err != nil {
		return err
	}

	if columns != nil { // nil means that no columns are assumed
		mode = stopAtDDL
	}
	s.Until = time.Time{}
	if err := r.readAndAdvance(ctx, &checkpoint.Checkpoint{GTIDSet: start, Columns: columns}, s, mode, visit); err != nil {
		return err
	}

	r.unchanged = unchangedColumns{from: start, to: now, columns: columns}
	return nil
}

// onDDL specifies what a binlog read does at DDL that may have changed an outbox table.
type onDDL bool

const (
	followDDL onDDL = false // continue with the new columns
	stopAtDDL onDDL = true  // return ErrReadAgain
)

// changesTables reports whether a DDL statement with the given effects may have changed a table that a rule covers.
// afterRows is true if the read has already returned rows. CREATE TABLE counts only in that case, because the new table
// may replace the table of those rows. Before any rows, it is harmless, because the statement itself lists the columns.
func (r *Reader) changesTables(effects []ddl.Effect, afterRows bool) bool {
	// A former name counts too, because the older part of the binlog has a renamed table's rows under that name.
	watched := func(t ddl.Table) bool {
		return r.hasRules(router.TableName(t)) || slices.Contains(r.Renames.FormerNames(), catalog.TableName(t))
	}

	return slices.ContainsFunc(effects, func(e ddl.Effect) bool {
		switch e.Kind {
		case ddl.AllUnknown:
			// The statement may have changed any table.
			return true
		case ddl.DropSchema:
			// The effect names only the schema. A rule with a pattern is assumed to cover a table in that schema.
			return slices.ContainsFunc(r.Router.Tables(), func(rule router.TableName) bool {
				return rule.IsPattern() || strings.EqualFold(rule.Schema, e.Table.Schema)
			})
		case ddl.Create:
			return afterRows && watched(e.Table)
		case ddl.Rename:
			return watched(e.Table) || watched(e.From)
		}
		return watched(e.Table)
	})
}
