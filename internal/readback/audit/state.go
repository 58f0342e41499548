package audit

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/gtid"
)

const (
	// Memory holds more holes and skips than a checkpoint. What a restart forgets makes rows unknown.
	maxIDGaps, maxStoredIDGaps = 50_000, 500
	maxSkips, maxStoredSkips   = 100_000, 200
	// unknownRowsLifetime is how long unknown rows are shown after the last of them.
	unknownRowsLifetime = 24 * time.Hour
)

// state is the audit's progress. A pass replaces its maps and its position, and never changes them.
type state struct {
	// Through is when the last pass, or the first start, chose its rows. Since is the start of the passes that found all.
	Since   time.Time `json:"since,omitzero"`
	Through time.Time `json:"through,omitzero"`
	Passes  int64     `json:"passes,omitempty"`
	// FirstStartFailedAt is when the first start failed, until one succeeds.
	FirstStartFailedAt time.Time `json:"unbegun,omitzero"`
	// Position and Columns are where the binlog continues; nil in poll mode.
	Position *gtid.Set          `json:"position,omitempty"`
	Columns  json.RawMessage    `json:"columns,omitempty"`
	Cursors  map[string]*cursor `json:"tables,omitempty"`
	// ModeSwitched is set if the unaudited rows may have been published in the other mode.
	ModeSwitched bool `json:"switched,omitempty"`
	// CatchUp has the transactions that the relay reads again for a renamed table. Position may have passed them.
	CatchUp *gtid.Set `json:"catch_up,omitempty"`
	// UncoveredTables are the polled tables that exist and have no cursor.
	UncoveredTables []string `json:"unwalked,omitempty"`
	// Rules has what the rules have in common under which the unaudited rows were published.
	Rules map[string]Fingerprint `json:"rules,omitempty"`
	// Goals, Replaced and Dismissed are set only in a checkpoint. The Auditor has them otherwise.
	Targets          []passTarget `json:"goals,omitempty"`
	BinlogReplacedAt time.Time    `json:"replaced,omitzero"`
	Dismissed        *dismissal   `json:"dismissed,omitempty"`

	Checked  int64       `json:"checked,omitempty"`
	Repaired int64       `json:"repaired,omitempty"`
	Unknown  unknownRows `json:"unknown,omitzero"`
	// Missing and RepairStopped, a reason, hold while the audit has a possible loss.
	Missing       int64  `json:"missing,omitempty"`
	RepairStopped string `json:"repair_stopped,omitempty"`

	forgottenReason string // rows that the checkpoint has no trace of; the next pass holds deleting back for them
}

// unknownRows counts rows that could not be checked.
type unknownRows struct {
	Rows int64     `json:"rows"`
	Why  string    `json:"why"` // of the first
	From time.Time `json:"from"`
	At   time.Time `json:"at"` // when the last was counted
}

// unlessExpired returns u, or nothing if it is too old to show.
func (u unknownRows) unlessExpired(now time.Time) unknownRows {
	if now.Sub(u.At) > unknownRowsLifetime {
		return unknownRows{}
	}
	return u
}

func (u *unknownRows) add(rows int64, why string, from, now time.Time) {
	*u = u.unlessExpired(now)
	if u.Rows == 0 {
		u.Why = why
	}
	u.Rows, u.From, u.At = u.Rows+rows, earliest(u.From, from), now
}

// storedState is the form of Checkpoint.Audit.
type storedState struct {
	state

	IDGaps          map[string]string `json:"holes,omitempty"`      // by table
	LostIDGaps      int64             `json:"lost_holes,omitempty"` // that did not fit
	HasOverflow     bool              `json:"rests,omitempty"`      // the cursors cover LostIDGaps; 0.4.0 ignores that
	Skips           string            `json:"skips,omitempty"`      // positions, separated by spaces
	SkipsIncomplete bool              `json:"skips_are_cut,omitempty"`
}

func encodeState(s state, skips *skippedRows) json.RawMessage {
	out := storedState{state: s, IDGaps: map[string]string{}, SkipsIncomplete: !skips.overflowedAt.IsZero()}
	out.Cursors = maps.Clone(s.Cursors)
	room := maxStoredIDGaps
	for _, table := range slices.Sorted(maps.Keys(s.Cursors)) {
		withRows := slices.DeleteFunc(slices.Clone(s.Cursors[table].idGaps), func(gap idRange) bool { return !gap.hasRow })
		n := min(len(withRows), room)
		room, out.LostIDGaps = room-n, out.LostIDGaps+int64(len(withRows)-n)
		if n > 0 {
			out.IDGaps[table] = formatRanges(withRows[:n])
		}
		if s.Position == nil && (n < len(withRows) || s.Cursors[table].Overflow != "") {
			out.Cursors[table], out.HasOverflow = s.Cursors[table].withOverflow(withRows[n:]), true
			out.LostIDGaps = max(out.LostIDGaps, 1)
		}
	}
	if len(skips.positions) > maxStoredSkips {
		out.SkipsIncomplete = true
	} else {
		out.Skips = strings.Join(slices.Sorted(maps.Keys(skips.positions)), " ")
	}
	text, _ := json.Marshal(out) // it holds only plain values
	return text
}

func decodeState(text json.RawMessage, rules map[string]Fingerprint, now time.Time) (state, skippedRows) {
	var in storedState
	var skips skippedRows
	if len(text) > 0 && json.Unmarshal(text, &in) != nil {
		in = storedState{}
		in.forgottenReason = "earlier rows: its progress in the checkpoint cannot be read"
		in.Unknown.add(1, in.forgottenReason, now, now)
	}
	for table, c := range in.Cursors {
		if c == nil {
			delete(in.Cursors, table)
		} else {
			c.idGaps = parseRanges(in.IDGaps[table])
		}
	}
	if in.LostIDGaps > 0 && !in.HasOverflow {
		in.Unknown.add(in.LostIDGaps, whyTooManyIDGaps, in.Since, now)
		in.Since = in.Through
		if in.Position == nil { // otherwise the binlog has them
			in.forgottenReason = whyTooManyIDGaps
		}
	}
	for position := range strings.FieldsSeq(in.Skips) {
		skips.add(position, now)
	}
	in.Rules = commonRules(in.Rules, rules)
	// A pass takes the tables of today's rules to be watched from its goal on.
	tablesChanged := !slices.Equal(slices.Sorted(maps.Keys(in.Rules)), slices.Sorted(maps.Keys(rules)))
	if in.SkipsIncomplete || tablesChanged && in.Skips != "" { // the rows of a transaction are numbered among the watched ones
		skips.overflowedAt = now
	}
	in.Targets = slices.DeleteFunc(in.Targets, func(target passTarget) bool { return tablesChanged || target.At.After(now) })
	// The operator has not seen what this start forgets, or the rows before a time of a clock that was ahead.
	if in.Dismissed != nil && (in.forgottenReason != "" || in.Dismissed.At.After(now)) {
		in.Dismissed = nil
	}
	return in.state, skips
}

// SwitchMode returns a value of Checkpoint.Audit for the other source.mode, in which the tables are read on from their
// cursors. position is where binlog mode begins, or nil for poll mode.
func SwitchMode(text json.RawMessage, position *gtid.Set) json.RawMessage {
	var s storedState
	if json.Unmarshal(text, &s) != nil || s.Through.IsZero() {
		return text // the audit has not begun, or its next start reports the damage
	}
	s.Position = position
	s.Columns = nil
	s.CatchUp = nil
	s.ModeSwitched = true
	s.Targets = nil
	s.Dismissed = nil
	for _, c := range s.Cursors {
		if c != nil { // binlog mode does not publish these rows if they are set back to pending
			c.Failed = ""
		}
	}
	text, _ = json.Marshal(s) // it holds only plain values
	return text
}

// skippedRows are the positions of the binlog rows that the relay has left out on purpose.
type skippedRows struct {
	positions    map[string]bool
	overflowedAt time.Time // when one was last forgotten; zero if all such rows are audited
}

func transactionOf(position string) (gtid.GTID, error) {
	name, _, _ := strings.Cut(position, "#")
	return gtid.Parse(name)
}

func (skips *skippedRows) add(position string, now time.Time) {
	switch _, err := transactionOf(position); {
	case err != nil: // a polled row is marked as failed, and a snapshot's is not new
	case len(skips.positions) >= maxSkips:
		skips.overflowedAt = now
	case skips.positions == nil:
		skips.positions = map[string]bool{position: true}
	default:
		skips.positions[position] = true
	}
}

// dropAudited forgets the rows of a pass that began at a time and read the binlog through a position.
func (skips *skippedRows) dropAudited(position *gtid.Set, began time.Time) {
	maps.DeleteFunc(skips.positions, func(text string, _ bool) bool {
		id, _ := transactionOf(text)
		return position == nil || position.Contains(id)
	})
	if skips.overflowedAt.Before(began) {
		skips.overflowedAt = time.Time{}
	}
}
