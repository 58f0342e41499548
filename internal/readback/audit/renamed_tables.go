package audit

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// Rename returns a value of Checkpoint.Audit in which a table continues under a new name. unread has the transactions
// that the relay reads again for that table. It may be nil.
func Rename(text json.RawMessage, from, to router.TableName, unread *gtid.Set) json.RawMessage {
	var s storedState
	if json.Unmarshal(text, &s) != nil || s.Through.IsZero() {
		return text // the audit has not begun, or its next start reports the damage
	}
	before, after := binlog.TableName(from).String(), binlog.TableName(to).String()
	if c := s.Cursors[before]; c != nil {
		c.Renamed = s.Position == nil
	}
	renameMapKey(s.Cursors, before, after)
	renameMapKey(s.IDGaps, before, after)
	renameMapKey(s.Rules, from.String(), to.String())
	if unread != nil {
		unread = unread.Clone()
		if s.CatchUp != nil {
			unread.AddSet(s.CatchUp)
		}
		s.CatchUp = unread
	}
	s.Targets = nil
	text, _ = json.Marshal(s) // it holds only plain values
	return text
}

func renameMapKey[T any](values map[string]T, from, to string) {
	if value, found := values[from]; found && from != to {
		values[to] = value
		delete(values, from)
	}
}

// WasRenamed reports whether a polled table that is gone has become another. The proof is that the other has the id
// and created_at of the last row that a value of Checkpoint.Audit has checked. rows needs its connection.
func WasRenamed(
	ctx context.Context, text json.RawMessage, rows *outboxread.Reader, from, to router.TableName,
) (bool, error) {
	s, _ := decodeState(text, nil, time.Now())
	c := s.Cursors[binlog.TableName(from).String()]
	for _, t := range rows.Tables {
		if c == nil || c.CreatedAt == "" || t.Name != binlog.TableName(to) {
			continue
		}
		key, err := findWalkKey(ctx, rows.Conn, &t, true, 0)
		if err != nil || key.column != c.Column {
			return false, err
		}
		w := tableWalk{walkKey: key, table: t}
		createdAt, err := w.createdAtOf(ctx, rows.Conn, c.After)
		return createdAt == c.CreatedAt, err
	}
	return false, nil
}

// loadRenames lets the pass read rows under the names that their tables and columns have now.
func (p *pass) loadRenames() {
	if p.relay.Renames != nil {
		p.reader.Renames = p.relay.Renames()
	}
}

// reloadRenames is loadRenames after the tables were read. They can show a renamed column before the relay has read
// its rename. It returns an error if the pass has to be repeated for that reason.
func (p *pass) reloadRenames(ctx context.Context) error {
	if p.sawColumnMismatch && p.isCatchingUp {
		if err := p.awaitRelayCaughtUp(ctx); err != nil {
			return err
		}
	}
	before := p.reader.Renames.Columns
	p.loadRenames()
	if p.sawColumnMismatch && !slices.Equal(before, p.reader.Renames.Columns) {
		return fmt.Errorf("a column was renamed: %w", outboxread.ErrAltered)
	}
	return nil
}
