package rulehistory

import (
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/router"
)

// When an operator renames a table and later puts the new name in its rule, the rule "follows" the rename. In between,
// the table had no rule, so the checkpoint has advanced past its new rows without publishing them. The functions in
// this file edit the checkpoint before the next session starts (see Options.FollowRenames). They move the position
// back, so that the relay reads these transactions again for the renamed table alone, which is called a catch-up. They
// also rewrite the stored History to use the new name, so that the table does not count as a new table.

// FollowRenames changes c so that renamed tables continue under their new names, and returns their renames. names maps
// each old name to the new name. watched are the tables and patterns of the new rules. oldest is the position at which
// the binlog begins, so it contains the purged transactions. For each pair of names, the caller must ensure that the
// history of c has a rename that is waiting for a rule, and that the position of c (c.GTIDSet) contains that rename.
//
// For example, transaction 100 renamed a table while the relay's position was 1-98, and c is at 1-150. The position
// goes back to 1-98. The relay reads 99-150 again (TableRename.Passed), and publishes only the renamed table's rows in
// 101-150 (TableRename.Unread). With several renames, the position goes back to before the earliest.
func FollowRenames(
	c *checkpoint.Checkpoint, names map[router.TableName]router.TableName, watched []string, oldest *gtid.Set,
	now time.Time,
) (followed []TableRename) {
	h := Decode(c.RuleHistory)

	// An earlier catch-up may be unfinished, and the position may now go back over transactions that it has already
	// published. Remove these transactions from that catch-up, so that their rows are not published twice.
	// The reader skips all other tables in such a catch-up, so its transactions count as passed although c is before them.
	passed := c.GTIDSet.Clone()
	for i := range h.Renames.Tables {
		// Unread is set only for a table with a catch-up, and CaughtUp once that catch-up has finished.
		if t := &h.Renames.Tables[i]; t.Unread != nil && !t.CaughtUp {
			t.Unread = gtid.Minus(t.Unread, c.GTIDSet)
			passed.AddSet(t.Passed)
		}
	}

	position := c.GTIDSet.Clone()
	for from, to := range names {
		t := &h.Renames.Tables[h.Renames.Waiting(from, to)]

		// t.Read ends with the rename, so the table had no rule in the later transactions. If some of them have been
		// purged, their rows cannot be read again, which is a possible loss.
		unread := gtid.Minus(passed, t.Read)
		if !gtid.Intersect(unread, oldest).IsEmpty() {
			since := from.String() + " was renamed to " + to.String() + ", and before its rule was changed"
			if t.LeftBehind() {
				since = to.String() + " lost its rule, and before it got a rule in this source"
			}
			c.Losses = c.Losses.Add(loss.Loss{
				Reason: loss.Purged, From: time.UnixMicro(t.Micros), Tables: []string{to.String()},
				Detail: "binlogs were purged after " + since,
			}, now)
			t.Layout = nil // the purged transactions may have changed the table's columns
		}

		// Set up a catch-up for the transactions that the binlog still has. The reader needs t.Layout to decode their rows.
		if unread = gtid.Minus(unread, oldest); !unread.IsEmpty() {
			t.Passed, t.Unread = gtid.Minus(gtid.Minus(passed, t.Resume), oldest), unread
			position.Subtract(t.Passed)
			c.Columns = binlog.ColumnsForCatchUp(c.Columns, c.GTIDSet, catalog.TableName(to), t.Layout)
		}

		// The table has a rule again, so the fields that describe a waiting table are cleared.
		t.From, t.To, t.Followed = from, to, true
		t.Read, t.Resume, t.Layout = nil, nil, nil
		followed = append(followed, *t)

		// List the new name in c.Tables, so that the next session does not treat the table as new. c.Tables has the tables
		// and patterns of the previous rules. If it lists the old name itself, and no new rule matches that name, the new
		// name takes its place.
		if slices.Contains(c.Tables, from.String()) && !router.Watches(watched, from.String()) {
			c.Tables = replaceName(c.Tables, from.String(), to.String())
			if !t.Replaced { // a different table that was created under the new name inherits no history
				h.renameTable(from.String(), to.String())
			}
		} else { // the old name still has a rule, or only a pattern matched the old name
			c.Tables = append(slices.Clip(c.Tables), to.String())
		}
	}

	if !position.Equal(c.GTIDSet) {
		c.GTIDSet = position
		c.BinlogFile, c.BinlogPosition, c.Last = "", 0, nil // these fields described the previous position
	}

	c.RuleHistory = h.encode()
	return followed
}

// FollowPolledRename changes c so that a polled table continues under its new name, and keeps its history. No catch-up
// is needed, because the unpublished rows are still pending in the table.
func FollowPolledRename(c *checkpoint.Checkpoint, from, to router.TableName) {
	c.Tables = replaceName(c.Tables, from.String(), to.String())
	if h := Decode(c.RuleHistory); h != nil {
		h.renameTable(from.String(), to.String())
		c.RuleHistory = h.encode()
	}
}

// replaceName returns a copy of names in which from is replaced by to.
func replaceName(names []string, from, to string) []string {
	names = slices.Clone(names)
	if i := slices.Index(names, from); i >= 0 {
		names[i] = to
	}
	return names
}

// renameTable rewrites the history as if a table had always had its new name.
func (h *History) renameTable(from, to string) {
	for _, p := range h.Periods {
		for i := range p.Rules {
			if p.Rules[i].Table == from {
				p.Rules[i].Table = to
			}
		}
	}

	for _, s := range h.allStarts() {
		s.Tables, s.Snapshots = replaceName(s.Tables, from, to), replaceName(s.Snapshots, from, to)
		if content, known := s.Contents[from]; known {
			s.Contents[to] = content
			delete(s.Contents, from)
		}
	}

	for i := range h.Skips {
		if h.Skips[i].Table == from {
			h.Skips[i].Table = to
		}
	}

	for i := range h.Renames.Columns {
		if h.Renames.Columns[i].Table == from {
			h.Renames.Columns[i].Table = to
		}
	}
}
