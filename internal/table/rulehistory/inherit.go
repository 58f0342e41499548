package rulehistory

import (
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/router"
)

// When a rule moves to another source, that source continues where the first source stopped. Its own position may be
// further on, so it needs the same catch-up as a renamed table: it reads the transactions in between again, for the
// moved tables alone.

// Inherit changes c so that the relay publishes the rows of a moved rule, and returns the catch-ups. tables are the
// existing tables that match g.Tables, and oldest is as in FollowRenames. c.RuleHistory must be the result of Continue.
func Inherit(
	c *checkpoint.Checkpoint, g checkpoint.Gap, tables []router.TableName, oldest *gtid.Set, now time.Time,
) []TableRename {
	h := Decode(c.RuleHistory)
	start := &h.Starts[len(h.Starts)-1] // Continue has just added the start of these tables
	start.Inherited = append(start.Inherited, g.Tables...)
	if !g.NeedsSnapshot {
		start.Snapshots = slices.DeleteFunc(start.Snapshots, func(t string) bool { return router.Watches(g.Tables, t) })
	}

	names := map[router.TableName]router.TableName{}
	for _, table := range tables {
		names[table] = table
		waiting := TableRename{From: table, To: table, Micros: max(g.Since.UnixMicro(), 0), Read: g.After, Resume: g.After}
		h.Renames.Tables = append(h.Renames.Tables, waiting)
	}
	c.RuleHistory = h.encode()

	previous := c.Tables // FollowRenames lists the tables as known, but they are new to this relay
	defer func() { c.Tables = previous }()
	return FollowRenames(c, names, g.Tables, oldest, now)
}

// HasInherited reports whether the relay has continued a moved table or pattern. h may be nil.
func (h *History) HasInherited(table string) bool {
	return h != nil && slices.ContainsFunc(h.Starts, func(s Start) bool { return router.Watches(s.Inherited, table) })
}
