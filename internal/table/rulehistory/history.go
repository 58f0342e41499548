// Package rulehistory records which rules a relay has applied to which rows, and which rows it has left out on purpose.
// The relay keeps that in its checkpoint, for the audit, verify and trace.
package rulehistory

import (
	"bytes"
	"encoding/json"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/router"
)

// History is the content of Checkpoint.RuleHistory. Its times are milliseconds since 1970.
type History struct {
	// Periods are in order, and the last is the present one. There is at least one.
	Periods []Period `json:"-"`
	// ForgottenUntil is the end of the newest period that was forgotten, or nil.
	ForgottenUntil *Boundary `json:"horizon,omitempty"`
	Starts         []Start   `json:"starts,omitempty"`
	// Move is the last change to another Kafka cluster, or nil. It applies to all tables.
	Move    *Start   `json:"move,omitempty"`
	Skips   []Skip   `json:"skips,omitempty"`
	Permits []Permit `json:"permits,omitempty"`
	Renames Renames  `json:"renames,omitzero"`
}

// Period is a time during which the rules did not change.
type Period struct {
	Rules Rules
	End   *Boundary // nil for the present period
}

// Rule is the part of a configured rule that decides its records.
type Rule struct {
	Table    string          `json:"table"` // or a pattern
	Settings json.RawMessage `json:"settings"`
}

// Rules are in the order of the configuration.
type Rules []Rule

// Equal reports whether both are the same rules in the same order.
func (r Rules) Equal(other Rules) bool {
	return slices.EqualFunc(r, other, func(a, b Rule) bool {
		return a.Table == b.Table && bytes.Equal(a.Settings, b.Settings)
	})
}

// Of returns the rules that cover a table or pattern.
func (r Rules) Of(table router.TableName) (own Rules) {
	for _, rule := range r {
		if covers(rule.Table, table) {
			own = append(own, rule)
		}
	}
	return own
}

// tables returns the tables and patterns, each once.
func (r Rules) tables() (names []string) {
	for _, rule := range r {
		names = append(names, rule.Table)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func covers(pattern string, table router.TableName) bool {
	name, err := router.ParseTableName(pattern)
	return err == nil && name.Covers(table, true)
}

func anyCovers(patterns []string, table router.TableName) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return covers(pattern, table) })
}

// Boundary is a point in the relay's progress.
type Boundary struct {
	// Position and Begun have the rows before it. Position is nil in poll mode, and once the binlog is another.
	Position *gtid.Set          `json:"position,omitempty"`
	Begun    []checkpoint.Begun `json:"begun,omitempty"`
	// The rows written by Passed are before it, and those written after At are not. Passed is 0 if it is unknown.
	EarliestAt int64 `json:"passed,omitempty"`
	At         int64 `json:"at"`
}

// Start is where the history of some tables begins.
type Start struct {
	Boundary

	Tables []string `json:"tables,omitempty"`
	// Snapshots are those of Tables whose existing rows were all published.
	Snapshots []string `json:"snapshots,omitempty"`
	// RanWithoutHistory is set if the relay had run before without keeping a history, as an earlier release does.
	RanWithoutHistory bool `json:"resumed,omitempty"`
	Polled            bool `json:"polled,omitempty"`
	// Planned is set for a Move that an operator has announced. The audit's rows before it were checked then.
	Planned bool `json:"planned,omitempty"`
	// Contents describes the tables then, as far as they could be read.
	Contents map[string]Content `json:"contents,omitempty"`
}

// Content says which rows a table has.
type Content struct {
	Empty bool `json:"empty,omitempty"`
	// Column is the AUTO_INCREMENT column, if there is one, and Last is its greatest value.
	Column string `json:"column,omitempty"`
	Last   uint64 `json:"last,omitempty"`
	// Pending is set if rows wait to be polled. FirstPending is their least value of Column.
	Pending      bool   `json:"pending,omitempty"`
	FirstPending uint64 `json:"first_pending,omitempty"`
}

// Skip is an operator's decision to drop one row, or the rows that some transactions had for a topic.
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

// Since returns the part of h that matters for the rows that were published after a time. h may be nil.
func (h *History) Since(t time.Time) *History {
	if h == nil {
		return nil
	}
	oldest := t.Add(-clockSlack).UnixMilli()
	recent := &History{Periods: h.Periods, Renames: h.Renames}
	for recent.Periods[0].End != nil && recent.Periods[0].End.At < oldest {
		recent.Periods = recent.Periods[1:]
	}
	if h.ForgottenUntil != nil && h.ForgottenUntil.At >= t.UnixMilli() {
		recent.ForgottenUntil = h.ForgottenUntil
	}
	if h.Move != nil && h.Move.Planned && h.Move.At >= oldest {
		recent.Move = h.Move
	}
	recent.Skips = slices.DeleteFunc(slices.Clone(h.Skips), func(s Skip) bool { return s.Topic == "" || s.At < oldest })
	recent.Permits = slices.DeleteFunc(slices.Clone(h.Permits), func(p Permit) bool { return p.At < oldest })
	for _, s := range h.Starts {
		if s.At < oldest {
			s = Start{Tables: s.Tables} // all rows are after it
		}
		recent.Starts = append(recent.Starts, s)
	}
	return recent
}

// Began returns when the first of Periods began. It is zero if the relay had run before without keeping a history.
func (h *History) Began() time.Time {
	switch {
	case h.ForgottenUntil != nil:
		return time.UnixMilli(h.ForgottenUntil.At)
	case len(h.Starts) == 0 || h.Starts[0].RanWithoutHistory:
		return time.Time{}
	}
	return time.UnixMilli(h.Starts[0].At)
}

// RulesRemovedSince returns the last rules of the tables and patterns that have lost them after a time. h may be nil.
func (h *History) RulesRemovedSince(t time.Time) (removed Rules) {
	if h == nil {
		return nil
	}
	var seen []string
	for _, p := range slices.Backward(h.Periods) {
		for _, rule := range p.Rules {
			if p.End != nil && p.End.At >= t.UnixMilli() && !slices.Contains(seen, rule.Table) {
				removed = append(removed, rule)
			}
		}
		seen = append(seen, p.Rules.tables()...)
	}
	return removed
}

// LastRules returns the newest rules that a table or pattern has had, if any. h may be nil.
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

// ContentAtStart returns what a table had when it last got rules. h may be nil.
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

// allStarts returns Starts and Move, for changing them.
func (h *History) allStarts() (all []*Start) {
	for i := range h.Starts {
		all = append(all, &h.Starts[i])
	}
	if h.Move != nil {
		all = append(all, h.Move)
	}
	return all
}

// allBoundaries returns all boundaries, for changing them.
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
