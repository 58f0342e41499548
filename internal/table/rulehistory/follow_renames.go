package rulehistory

import (
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/router"
)

// FollowRenames changes c for rules that have followed their tables to new names, which are mapped from the old ones. Each
// table keeps its history. The position goes back to the first rename, and these tables alone catch up from there.
//
// c must have passed renames that Renames.Waiting finds. watched are the tables and patterns of the new rules, and
// oldest is the position at which the binlog begins. Follow returns the renames.
func FollowRenames(
	c *checkpoint.Checkpoint, names map[router.TableName]router.TableName, watched []string, oldest *gtid.Set,
	now time.Time,
) (followed []TableRename) {
	h := Decode(c.RuleHistory)
	for i := range h.Renames.Tables {
		if t := &h.Renames.Tables[i]; t.Unread != nil && !t.CaughtUp {
			t.Unread = gtid.Minus(t.Unread, c.GTIDSet) // these are published, and may now be read again
		}
	}
	position := c.GTIDSet.Clone()
	for from, to := range names {
		t := &h.Renames.Tables[h.Renames.Waiting(from, to)]
		unread := gtid.Minus(c.GTIDSet, t.Read)
		if !gtid.Intersect(unread, oldest).IsEmpty() {
			c.Losses = c.Losses.Add(loss.Loss{
				Reason: loss.Purged, From: time.UnixMicro(t.Micros), Tables: []string{to.String()},
				Detail: "binlogs were purged after " + from.String() + " was renamed to " + to.String() +
					", and before its rule was changed",
			}, now)
			t.Layout = nil // the gap may hide any DDL
		}
		if unread = gtid.Minus(unread, oldest); !unread.IsEmpty() {
			t.Passed, t.Unread = gtid.Minus(gtid.Minus(c.GTIDSet, t.Resume), oldest), unread
			position.Subtract(t.Passed)
			c.Columns = binlog.ColumnsForCatchUp(c.Columns, c.GTIDSet, binlog.TableName(to), t.Layout)
		}
		t.From, t.To, t.Followed = from, to, true
		t.Read, t.Resume, t.Layout = nil, nil, nil
		followed = append(followed, *t)
		if slices.Contains(c.Tables, from.String()) && !router.Watches(watched, from.String()) {
			c.Tables = replaceName(c.Tables, from.String(), to.String())
			if !t.Replaced {
				h.renameTable(from.String(), to.String())
			}
		} else { // the old rule stays, or was a pattern
			c.Tables = append(slices.Clip(c.Tables), to.String())
		}
	}
	if !position.Equal(c.GTIDSet) {
		c.GTIDSet = position
		c.BinlogFile, c.BinlogPosition, c.Last = "", 0, nil
	}
	c.RuleHistory = h.encode()
	return followed
}

// FollowPolledRename changes c for a rule that has followed a polled table to a new name. The table keeps its history.
func FollowPolledRename(c *checkpoint.Checkpoint, from, to router.TableName) {
	c.Tables = replaceName(c.Tables, from.String(), to.String())
	if h := Decode(c.RuleHistory); h != nil {
		h.renameTable(from.String(), to.String())
		c.RuleHistory = h.encode()
	}
}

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
