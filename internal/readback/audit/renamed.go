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
	move(s.Cursors, before, after)
	move(s.Holes, before, after)
	move(s.Rules, from.String(), to.String())
	if unread != nil {
		unread = unread.Clone()
		if s.CatchUp != nil {
			unread.AddSet(s.CatchUp)
		}
		s.CatchUp = unread
	}
	s.Goals = nil
	text, _ = json.Marshal(s) // it holds only plain values
	return text
}

func move[T any](values map[string]T, from, to string) {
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
		if c == nil || c.Stamp == "" || t.Name != binlog.TableName(to) {
			continue
		}
		key, err := findKey(ctx, rows.Conn, &t, true, 0)
		if err != nil || key.column != c.Column {
			return false, err
		}
		w := walk{walkKey: key, table: t}
		stamp, err := w.stampAt(ctx, rows.Conn, c.After)
		return stamp == c.Stamp, err
	}
	return false, nil
}

// learnRenames lets the pass read rows under the names that their tables and columns have now.
func (p *pass) learnRenames() {
	if p.relay.Renames != nil {
		p.rows.Renames = p.relay.Renames()
	}
}

// relearnRenames is learnRenames after the tables were read. They can show a renamed column before the relay has read
// its rename. It returns an error if the pass has to be repeated for that reason.
func (p *pass) relearnRenames(ctx context.Context) error {
	if p.unfit && p.behind {
		if err := p.awaitPresent(ctx); err != nil {
			return err
		}
	}
	before := p.rows.Renames.Columns
	p.learnRenames()
	if p.unfit && !slices.Equal(before, p.rows.Renames.Columns) {
		return fmt.Errorf("a column was renamed: %w", outboxread.ErrAltered)
	}
	return nil
}
