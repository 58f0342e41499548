package audit

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/router"
)

// The audit stores its progress by table name. When an outbox table is renamed and its rule follows, the progress must
// move to the new name, or the table's latest rows would never be audited. Package inspect calls Rename to do that in
// the checkpoint. In poll mode no binlog shows the rename, so inspect uses WasRenamed to recognize the table.
//
// A pass calls loadRenames before it reads rows and reloadRenames afterwards, to use the renames that the relay has
// read from the binlog.

// Rename returns text, a value of Checkpoint.Audit, with a table's progress moved from its old name to its new name.
// unread has the transactions that the relay will read again to publish the rows inserted under the new name. It may be
// nil.
func Rename(text json.RawMessage, from, to router.TableName, unread *gtid.Set) json.RawMessage {
	var s storedState
	if json.Unmarshal(text, &s) != nil || s.Through.IsZero() {
		return text // the audit has never run, or the value is damaged, which its next start reports
	}

	before, after := catalog.TableName(from).String(), catalog.TableName(to).String()
	// The position header of a polled record contains its table's name. Renamed tells the next pass that those headers may
	// have the old name, so that it does not rely on them to identify rows.
	if c := s.Cursors[before]; c != nil {
		c.Renamed = s.Position == nil // only in poll mode, which has no binlog position
	}
	renameMapKey(s.Cursors, before, after)
	renameMapKey(s.IDGaps, before, after)
	renameMapKey(s.Rules, from.String(), to.String())

	// The next pass waits until the relay has published these transactions, and the cleanup keeps their rows until then.
	if unread != nil {
		unread = unread.Clone()
		if s.CatchUp != nil {
			unread.AddSet(s.CatchUp)
		}
		s.CatchUp = unread
	}

	// The targets list the table under its old name.
	s.Targets = nil
	text, _ = json.Marshal(s) // cannot fail for plain values
	return text
}

func renameMapKey[T any](values map[string]T, from, to string) {
	if value, found := values[from]; found && from != to {
		values[to] = value
		delete(values, from)
	}
}

// WasRenamed reports whether a polled table that no longer exists (from) was renamed to another table (to). A rename is
// assumed if the other table contains the last audited row of the old table, with the same id and created_at. text is
// the value of Checkpoint.Audit, and rows.Conn must be open.
func WasRenamed(
	ctx context.Context, text json.RawMessage, rows *outboxread.Reader, from, to router.TableName,
) (bool, error) {
	// Only the cursors are needed, so no current rules are passed.
	s, _ := decodeState(text, nil, time.Now())
	c := s.Cursors[catalog.TableName(from).String()]
	for _, t := range rows.Tables {
		if c == nil || c.CreatedAt == "" || t.Name != catalog.TableName(to) {
			continue
		}

		// Choose the column as poll mode does, ignoring the limit on the number of tables. The ids are comparable only if
		// that is the column of the old table's cursor.
		const polling, walked = true, 0
		key, err := findWalkKey(ctx, rows.Conn, &t, polling, walked)
		if err != nil || key.column != c.Column {
			return false, err
		}
		w := tableWalk{walkKey: key, table: t}
		createdAt, err := w.createdAtOf(ctx, rows.Conn, c.After)
		return createdAt == c.CreatedAt, err
	}
	return false, nil
}

// loadRenames gives the pass the renames that the relay has read so far, so that rows from before a rename are read
// under the current names of their tables and columns.
func (p *pass) loadRenames() {
	if p.relay.Renames != nil {
		p.reader.Renames = p.relay.Renames()
	}
}

// reloadRenames loads the renames again, after the pass has read the tables and waited for the relay.
//
// A table can show a renamed column before the relay has read the ALTER TABLE, and its rows then do not fit the rules.
// If the pass saw such rows and the renamed columns have changed since, reloadRenames returns an error so that the pass
// is repeated.
func (p *pass) reloadRenames(ctx context.Context) error {
	// A pass that is catching up has waited for the relay only up to its earlier target, which may be before the rename.
	if p.sawColumnMismatch && p.isCatchingUp {
		if err := p.awaitRelayCaughtUp(ctx); err != nil {
			return err
		}
	}

	before := p.reader.Renames.Columns
	p.loadRenames()
	if p.sawColumnMismatch && !slices.Equal(before, p.reader.Renames.Columns) {
		return fmt.Errorf("a column was renamed: %w", rowscan.ErrAltered)
	}
	return nil
}
