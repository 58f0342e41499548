package outboxread

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/router"
)

// Unless the binlog names its columns, a reader first searches all of it after its start for DDL, so the server sends
// it twice. This file assumes today's columns instead. Reaching the end without DDL then proves that they were right.

// ErrReadAgain means that the rows which ReadBinlogOnce has visited are worthless.
var ErrReadAgain = errors.New("the binlog cannot be read with today's columns")

// unchangedColumns are the layouts that the tables had at every position between two others.
type unchangedColumns struct {
	from, to *gtid.Set
	columns  json.RawMessage
}

// at returns the layouts at a position, or nil.
func (c *unchangedColumns) at(position *gtid.Set) json.RawMessage {
	if c.columns == nil || !position.ContainsSet(c.from) || !c.to.ContainsSet(position) {
		return nil
	}
	return c.columns
}

// ReadBinlogOnce is like ReadBinlog at half the cost, but ignores s.Until. It may show a row's values under the wrong
// names, so nothing may be done with the rows until it has returned nil. After ErrReadAgain, use ReadBinlog.
func (r *Reader) ReadBinlogOnce(ctx context.Context, s Selection, visit func(*Row) error) error {
	r.announceBinlog(ctx, s)
	err := r.readWithCurrentColumns(ctx, s, followDDL, visit)
	if err != nil && !errors.Is(err, ErrPurged) { // wrong columns can cause any error
		return ErrReadAgain
	}
	return err
}

// readWithCurrentColumns reads to the end with today's columns, and fails at DDL that may have changed them. If no columns have to
// be assumed, mode applies instead.
func (r *Reader) readWithCurrentColumns(ctx context.Context, s Selection, mode onDDL, visit func(*Row) error) error {
	start, err := r.Binlog.PositionAt(ctx, s.Since)
	if err != nil {
		return err
	}
	now, err := r.Executed(ctx)
	if err != nil {
		return err
	}
	columns, err := r.ColumnsAt(ctx, now, nil)
	if err != nil {
		return err
	}

	if columns != nil {
		mode = stopAtDDL
	}
	s.Until = time.Time{}
	if err := r.readAndAdvance(ctx, &checkpoint.Checkpoint{GTIDSet: start, Columns: columns}, s, mode, visit); err != nil {
		return err
	}
	r.unchanged = unchangedColumns{from: start, to: now, columns: columns}
	return nil
}

// onDDL says what a read of the binlog does when a table of the rules changes.
type onDDL bool

const (
	followDDL onDDL = false
	stopAtDDL onDDL = true
)

// changesTables reports whether a statement may have changed a table of the rules. CREATE TABLE spells out its columns,
// so it matters only after rows were read: it may replace their table.
func (r *Reader) changesTables(effects []ddl.Effect, afterRows bool) bool {
	watched := func(t ddl.Table) bool {
		return r.hasRules(router.TableName(t)) || slices.Contains(r.Renames.FormerNames(), binlog.TableName(t))
	}
	return slices.ContainsFunc(effects, func(e ddl.Effect) bool {
		switch e.Kind {
		case ddl.AllUnknown:
			return true
		case ddl.DropSchema:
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
