// Package rulehistory records which rules the relay applied to which rows, and which rows an operator discarded.
//
// The audit, verify and trace compare old rows with Kafka. If a rule's topic changed from "orders" to "orders.v2" at
// noon, a comparison under today's rules would report every row of the morning as missing. The relay therefore stores
// its earlier rules in its checkpoint. A Recorder writes this History, and TableHistory.Locate finds the rules that
// applied to a row. The history also has the renames of tables and columns, which the relay needs to keep publishing
// after a rename. This file defines the stored types, and the simple queries on them.
package rulehistory

import (
	"bytes"
	"encoding/json"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// History is the decoded content of Checkpoint.RuleHistory. Unless a name says otherwise, all times in a History are
// milliseconds since 1970.
type History struct {
	// Periods are the rule periods, oldest first. There is at least one, and the last is the current period. The field has
	// no JSON key because encode stores the periods in a more compact way.
	Periods []Period `json:"-"`
	// ForgottenUntil is the end of the newest period that was dropped to limit the size of the history. It is nil if no
	// period was dropped.
	ForgottenUntil *Boundary `json:"horizon,omitempty"`
	// Starts are the points at which tables began to have rules, oldest first.
	Starts []Start `json:"starts,omitempty"`
	// Move is the point at which the relay last changed to another Kafka cluster, or nil. It applies to all tables.
	Move *Start `json:"move,omitempty"`
	// Skips and Permits are the recent instructions with which an operator discarded or replaced rows.
	Skips   []Skip   `json:"skips,omitempty"`
	Permits []Permit `json:"permits,omitempty"`
	Renames Renames  `json:"renames,omitzero"`
	// Retentions are those that the relay last ran with, so that check can warn of a shorter one. They are not part of a
	// Rule, because they change no record.
	Retentions []Retention `json:"retentions,omitempty"`
}

// Retention is how long the cleanup keeps the published rows of a table or pattern.
type Retention struct {
	Table  string `json:"table"`
	Millis int64  `json:"millis"`
}

func (r Retention) String() string { return quote.Duration(time.Duration(r.Millis) * time.Millisecond) }

// Period is a rule period: a stretch of the binlog, or of time in poll mode, during which the rules did not change.
type Period struct {
	Rules Rules
	End   *Boundary // nil for the current period
}

// Rule is the part of a configured rule that determines the records of its rows.
type Rule struct {
	Table    string          `json:"table"`    // a table or a pattern
	Settings json.RawMessage `json:"settings"` // the options of the rule, which this package only compares
}

// Rules is a list of rules, in the order of the configuration.
type Rules []Rule

// Equal reports whether r and other have the same rules in the same order.
func (r Rules) Equal(other Rules) bool {
	return slices.EqualFunc(r, other, func(a, b Rule) bool {
		return a.Table == b.Table && bytes.Equal(a.Settings, b.Settings)
	})
}

// Of returns the rules that apply to a table. For a pattern, it returns the rules that apply to all of its tables.
func (r Rules) Of(table router.TableName) (own Rules) {
	for _, rule := range r {
		if covers(rule.Table, table) {
			own = append(own, rule)
		}
	}
	return own
}

// tables returns the tables and patterns of the rules, sorted and without duplicates.
func (r Rules) tables() (names []string) {
	for _, rule := range r {
		names = append(names, rule.Table)
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// covers reports whether a rule's table name or pattern matches a table, ignoring case.
func covers(pattern string, table router.TableName) bool {
	name, err := router.ParseTableName(pattern)
	return err == nil && name.Covers(table, true)
}

func anyCovers(patterns []string, table router.TableName) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return covers(pattern, table) })
}

// Boundary is a point in the relay's progress, such as a change of rules. It divides the rows into earlier and later
// rows. An INSERT from the binlog is compared with the position, and any other row is compared with the times.
type Boundary struct {
	// Position has the transactions before the boundary. It is nil in poll mode, and after the checkpoint was set to a
	// position in an unrelated binlog.
	Position *gtid.Set `json:"position,omitempty"`
	// Begun lists the transactions that were partly published. Only their leading rows are before the boundary.
	Begun []checkpoint.Begun `json:"begun,omitempty"`
	// A row that was written at or before EarliestAt is before the boundary, and a row that was written after At is after
	// it. A row in between may be on either side, because the relay may have had a backlog. EarliestAt is 0 if it is
	// unknown.
	EarliestAt int64 `json:"passed,omitempty"`
	At         int64 `json:"at"`
}

// Start is the boundary at which the relay began to publish some tables. History.Move uses the same type for the
// boundary at which the relay began to publish to another Kafka cluster.
type Start struct {
	Boundary

	// Tables are the tables and patterns that got rules at this point.
	Tables []string `json:"tables,omitempty"`
	// Snapshots are the entries of Tables whose existing rows were all published by a snapshot.
	Snapshots []string `json:"snapshots,omitempty"`
	// Inherited are the tables and patterns that the relay has continued where another source stopped.
	Inherited []string `json:"inherited,omitempty"`
	// RanWithoutHistory is set if only the history begins here. The relay had already published the tables, but its
	// checkpoint had no readable history, for example because an earlier release wrote the checkpoint.
	RanWithoutHistory bool `json:"resumed,omitempty"`
	// Polled is set if the relay ran in poll mode.
	Polled bool `json:"polled,omitempty"`
	// Planned is set on History.Move if an operator announced the move with "checkpoint move". If the audit is enabled,
	// that command looks for the unaudited rows in the old cluster, so the audit need not check them afterwards.
	Planned bool `json:"planned,omitempty"`
	// Contents describes the rows that each table had at this point, by table name. A table that could not be read has no
	// entry.
	Contents map[string]Content `json:"contents,omitempty"`
}

// Content summarizes the rows that a table had at a Start. It shows whether a row already existed then, even if the
// row's time column is absent or wrong.
type Content struct {
	Empty bool `json:"empty,omitempty"`
	// Column is the name of the AUTO_INCREMENT column, or "" if there is none. Last is the greatest value in Column.
	Column string `json:"column,omitempty"`
	Last   uint64 `json:"last,omitempty"`
	// Pending is set if the table had rows that were waiting to be polled. FirstPending is the least value of Column among
	// these pending rows.
	Pending      bool   `json:"pending,omitempty"`
	FirstPending uint64 `json:"first_pending,omitempty"`
}

// Skip records an operator's decision to discard rows. The skip of one row has Position, Table and ID, which identify
// the row. The skip of a topic has Topic and Transactions, and applies to the rows of these transactions that were
// routed to the topic. At is when the skip was added to the history.
type Skip struct {
	Position     string    `json:"position,omitempty"`
	Table        string    `json:"table,omitempty"`
	ID           []byte    `json:"id,omitempty"`
	Topic        string    `json:"topic,omitempty"`
	Transactions *gtid.Set `json:"transactions,omitempty"`
	At           int64     `json:"at"`
}

// clockSlack is how far the clocks of two instances may differ.
const clockSlack = time.Minute

// Since returns the part of h that matters for the rows that were published after t. The audit calls it with the time
// up to which it has already checked the rows. Since returns nil if h is nil.
func (h *History) Since(t time.Time) *History {
	if h == nil {
		return nil
	}

	oldest := t.Add(-clockSlack).UnixMilli()
	recent := &History{Periods: h.Periods, Renames: h.Renames}
	// Drop the periods that ended before t, allowing for clock differences. The current period has no End, and remains.
	for recent.Periods[0].End != nil && recent.Periods[0].End.At < oldest {
		recent.Periods = recent.Periods[1:]
	}
	// The periods that were dropped from h matter only if they lasted until t or later.
	if h.ForgottenUntil != nil && h.ForgottenUntil.At >= t.UnixMilli() {
		recent.ForgottenUntil = h.ForgottenUntil
	}

	// An unplanned move is left out. Nobody has checked the rows before that move, so the audit must still find them.
	if h.Move != nil && h.Move.Planned && h.Move.At >= oldest {
		recent.Move = h.Move
	}

	// The skips of single rows are left out, because the audit has its own list of skipped rows.
	recent.Skips = slices.DeleteFunc(slices.Clone(h.Skips), func(s Skip) bool { return s.Topic == "" || s.At < oldest })
	recent.Permits = slices.DeleteFunc(slices.Clone(h.Permits), func(p Permit) bool { return p.At < oldest })

	for _, s := range h.Starts {
		if s.At < oldest {
			s = Start{Tables: s.Tables} // every row counts as after a start whose At is 0
		}
		recent.Starts = append(recent.Starts, s)
	}
	return recent
}

// Began returns when the oldest period in h began. It returns the zero time if that is unknown, as it is when the relay
// had already run without keeping a history.
func (h *History) Began() time.Time {
	switch {
	case h.ForgottenUntil != nil:
		return time.UnixMilli(h.ForgottenUntil.At)
	case len(h.Starts) == 0 || h.Starts[0].RanWithoutHistory:
		return time.Time{}
	}
	return time.UnixMilli(h.Starts[0].At)
}

// RulesRemovedSince finds the tables and patterns whose rules were removed at or after t and have not been added again.
// It returns the last rules that each of them had. h may be nil.
func (h *History) RulesRemovedSince(t time.Time) (removed Rules) {
	if h == nil {
		return nil
	}

	var seen []string // the tables and patterns that have rules in a later period
	for _, p := range slices.Backward(h.Periods) {
		for _, rule := range p.Rules {
			// The rule's period ended at or after t, and no later period has a rule for its table.
			if p.End != nil && p.End.At >= t.UnixMilli() && !slices.Contains(seen, rule.Table) {
				removed = append(removed, rule)
			}
		}
		seen = append(seen, p.Rules.tables()...)
	}
	return removed
}

// LastRules returns the rules of a table or pattern in the newest period in which it had any, or nil. h may be nil.
func (h *History) LastRules(table router.TableName) Rules {
	if h == nil {
		return nil
	}

	for _, p := range slices.Backward(h.Periods) {
		if rules := p.Rules.Of(table); len(rules) > 0 {
			return rules
		}
	}
	return nil
}

// ContentAtStart describes the rows that a table had at its most recent Start. known is false if the table has no
// Start, or could not be read at that time. h may be nil.
func (h *History) ContentAtStart(table router.TableName) (_ Content, known bool) {
	if h == nil {
		return Content{}, false
	}

	for _, s := range slices.Backward(h.Starts) {
		if anyCovers(s.Tables, table) {
			content, known := s.Contents[table.String()]
			return content, known
		}
	}
	return Content{}, false
}

// allStarts returns pointers to the elements of h.Starts and to h.Move, so that the caller can change them.
func (h *History) allStarts() (all []*Start) {
	for i := range h.Starts {
		all = append(all, &h.Starts[i])
	}
	if h.Move != nil {
		all = append(all, h.Move)
	}
	return all
}

// allBoundaries returns pointers to all the boundaries in h, so that the caller can change them.
func (h *History) allBoundaries() (all []*Boundary) {
	for _, s := range h.allStarts() {
		all = append(all, &s.Boundary)
	}
	for _, p := range h.Periods[:len(h.Periods)-1] {
		all = append(all, p.End)
	}
	if h.ForgottenUntil != nil {
		all = append(all, h.ForgottenUntil)
	}
	return all
}
