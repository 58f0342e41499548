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
	maxHoles, maxStoredHoles = 50_000, 500
	maxSkips, maxStoredSkips = 100_000, 200
	// unknownMemory is how long unknown rows are shown after the last of them.
	unknownMemory = 24 * time.Hour
)

// state is the audit's progress. A pass replaces its maps and its position, and never changes them.
type state struct {
	// Through is when the last pass, or the first start, chose its rows. Since is the start of the passes that found all.
	Since   time.Time `json:"since,omitzero"`
	Through time.Time `json:"through,omitzero"`
	Passes  int64     `json:"passes,omitempty"`
	// Unbegun is when the first start failed, until one succeeds.
	Unbegun time.Time `json:"unbegun,omitzero"`
	// Position and Columns are where the binlog continues; nil in poll mode.
	Position *gtid.Set          `json:"position,omitempty"`
	Columns  json.RawMessage    `json:"columns,omitempty"`
	Cursors  map[string]*cursor `json:"tables,omitempty"`
	// Switched is set if the unaudited rows may have been published in the other mode.
	Switched bool `json:"switched,omitempty"`
	// CatchUp has the transactions that the relay reads again for a renamed table. Position may have passed them.
	CatchUp *gtid.Set `json:"catch_up,omitempty"`
	// Unwalked are the polled tables that exist and have no cursor.
	Unwalked []string `json:"unwalked,omitempty"`
	// Rules has what the rules have in common under which the unaudited rows were published.
	Rules map[string]Fingerprint `json:"rules,omitempty"`
	// Goals, Replaced and Dismissed are set only in a checkpoint. The Auditor has them otherwise.
	Goals     []goal     `json:"goals,omitempty"`
	Replaced  time.Time  `json:"replaced,omitzero"`
	Dismissed *dismissal `json:"dismissed,omitempty"`

	Checked  int64   `json:"checked,omitempty"`
	Repaired int64   `json:"repaired,omitempty"`
	Unknown  unknown `json:"unknown,omitzero"`
	// Missing and RepairStopped, a reason, hold while the audit has a possible loss.
	Missing       int64  `json:"missing,omitempty"`
	RepairStopped string `json:"repair_stopped,omitempty"`

	forgotten string // rows that the checkpoint has no trace of; the next pass holds deleting back for them
}

// unknown counts rows that could not be checked.
type unknown struct {
	Rows int64     `json:"rows"`
	Why  string    `json:"why"` // of the first
	From time.Time `json:"from"`
	At   time.Time `json:"at"` // when the last was counted
}

// current returns u, or nothing if it is too old to show.
func (u unknown) current(now time.Time) unknown {
	if now.Sub(u.At) > unknownMemory {
		return unknown{}
	}
	return u
}

func (u *unknown) add(rows int64, why string, from, now time.Time) {
	*u = u.current(now)
	if u.Rows == 0 {
		u.Why = why
	}
	u.Rows, u.From, u.At = u.Rows+rows, earliest(u.From, from), now
}

// storedState is the form of Checkpoint.Audit.
type storedState struct {
	state

	Holes       map[string]string `json:"holes,omitempty"`      // by table
	LostHoles   int64             `json:"lost_holes,omitempty"` // that did not fit
	HasRests    bool              `json:"rests,omitempty"`      // the cursors cover LostHoles; 0.4.0 ignores that
	Skips       string            `json:"skips,omitempty"`      // positions, separated by spaces
	SkipsAreCut bool              `json:"skips_are_cut,omitempty"`
}

func encodeState(s state, k *skips) json.RawMessage {
	out := storedState{state: s, Holes: map[string]string{}, SkipsAreCut: !k.overflow.IsZero()}
	out.Cursors = maps.Clone(s.Cursors)
	room := maxStoredHoles
	for _, table := range slices.Sorted(maps.Keys(s.Cursors)) {
		open := slices.DeleteFunc(slices.Clone(s.Cursors[table].holes), func(h hole) bool { return !h.occupied })
		n := min(len(open), room)
		room, out.LostHoles = room-n, out.LostHoles+int64(len(open)-n)
		if n > 0 {
			out.Holes[table] = formatHoles(open[:n])
		}
		if s.Position == nil && (n < len(open) || s.Cursors[table].Rest != "") {
			out.Cursors[table], out.HasRests = s.Cursors[table].withRest(open[n:]), true
			out.LostHoles = max(out.LostHoles, 1)
		}
	}
	if len(k.positions) > maxStoredSkips {
		out.SkipsAreCut = true
	} else {
		out.Skips = strings.Join(slices.Sorted(maps.Keys(k.positions)), " ")
	}
	text, _ := json.Marshal(out) // it holds only plain values
	return text
}

func decodeState(text json.RawMessage, rules map[string]Fingerprint, now time.Time) (state, skips) {
	var in storedState
	var k skips
	if len(text) > 0 && json.Unmarshal(text, &in) != nil {
		in = storedState{}
		in.forgotten = "earlier rows: its progress in the checkpoint cannot be read"
		in.Unknown.add(1, in.forgotten, now, now)
	}
	for table, c := range in.Cursors {
		if c == nil {
			delete(in.Cursors, table)
		} else {
			c.holes = parseHoles(in.Holes[table])
		}
	}
	if in.LostHoles > 0 && !in.HasRests {
		in.Unknown.add(in.LostHoles, whyTooManyHoles, in.Since, now)
		in.Since = in.Through
		if in.Position == nil { // otherwise the binlog has them
			in.forgotten = whyTooManyHoles
		}
	}
	for position := range strings.FieldsSeq(in.Skips) {
		k.add(position, now)
	}
	in.Rules = commonRules(in.Rules, rules)
	// A pass takes the tables of today's rules to be watched from its goal on.
	changed := !slices.Equal(slices.Sorted(maps.Keys(in.Rules)), slices.Sorted(maps.Keys(rules)))
	if in.SkipsAreCut || changed && in.Skips != "" { // the rows of a transaction are numbered among the watched ones
		k.overflow = now
	}
	in.Goals = slices.DeleteFunc(in.Goals, func(g goal) bool { return changed || g.At.After(now) })
	// The operator has not seen what this start forgets, or the rows before a time of a clock that was ahead.
	if in.Dismissed != nil && (in.forgotten != "" || in.Dismissed.At.After(now)) {
		in.Dismissed = nil
	}
	return in.state, k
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
	s.Switched = true
	s.Goals = nil
	s.Dismissed = nil
	for _, c := range s.Cursors {
		if c != nil { // binlog mode does not publish these rows if they are set back to pending
			c.Failed = ""
		}
	}
	text, _ = json.Marshal(s) // it holds only plain values
	return text
}

// skips are the positions of the binlog rows that the relay has left out on purpose.
type skips struct {
	positions map[string]bool
	overflow  time.Time // when one was last forgotten; zero if all such rows are audited
}

func transactionOf(position string) (gtid.GTID, error) {
	name, _, _ := strings.Cut(position, "#")
	return gtid.Parse(name)
}

func (k *skips) add(position string, now time.Time) {
	switch _, err := transactionOf(position); {
	case err != nil: // a polled row is marked as failed, and a snapshot's is not new
	case len(k.positions) >= maxSkips:
		k.overflow = now
	case k.positions == nil:
		k.positions = map[string]bool{position: true}
	default:
		k.positions[position] = true
	}
}

// drop forgets the rows of a pass that began at a time and read the binlog through a position.
func (k *skips) drop(position *gtid.Set, began time.Time) {
	maps.DeleteFunc(k.positions, func(text string, _ bool) bool {
		id, _ := transactionOf(text)
		return position == nil || position.Contains(id)
	})
	if k.overflow.Before(began) {
		k.overflow = time.Time{}
	}
}
