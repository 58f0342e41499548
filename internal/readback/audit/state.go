package audit

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/poison"
)

// The audit must continue where it left off after a restart or a failover, or the rows in between would never be
// checked. This file defines its progress (state) and the JSON form that the relay stores as Checkpoint.Audit
// (storedState). Auditor.State calls encodeState, and New calls decodeState.
//
// A checkpoint has limited room, so it may omit some of the id gaps and of the skipped rows. It then records that
// something was omitted, and after a restart the affected rows are reported as unknown. The exception is the id gaps in
// poll mode, for which one wider range is read again (id_gaps_overflow.go).
//
// The JSON keys cannot change, so some differ from the names of their fields.

const (
	// maxIDGaps and maxSkips are the most id gaps and skipped rows that are kept in memory. maxStoredIDGaps and
	// maxStoredSkips are the most that a checkpoint stores.
	maxIDGaps, maxStoredIDGaps = 50_000, 500
	maxSkips, maxStoredSkips   = 100_000, 200
	// unknownRowsLifetime is how long the warning about unknown rows stays after the last such row was counted.
	unknownRowsLifetime = 24 * time.Hour
)

// state is the audit's progress. A pass replaces the maps and the position instead of modifying them, so a shallow copy
// of a state, or a position or cursor that was obtained under Auditor.mu, is safe to read without the lock.
type state struct {
	// Since starts the period, up to Through, in which no row was missing or unknown.
	Since time.Time `json:"since,omitzero"`
	// Through is the time up to which committed rows have been audited. It is zero until the "first start" has succeeded,
	// which is a pass that checks nothing and only stores the ends of the binlog and the tables.
	Through time.Time `json:"through,omitzero"`
	Passes  int64     `json:"passes,omitempty"` // completed passes, not counting the first start
	// FirstStartFailedAt is when the audit's first start began to fail. It is cleared when a start succeeds.
	FirstStartFailedAt time.Time `json:"unbegun,omitzero"`
	// Position is where the next pass starts to read the binlog, and Columns describes the tables' columns at that
	// position. Both are nil in poll mode. An empty Position means that the server had not executed any transaction yet.
	Position *gtid.Set       `json:"position,omitempty"`
	Columns  json.RawMessage `json:"columns,omitempty"`
	// Cursors records how far each table has been read, by table name.
	Cursors map[string]*cursor `json:"tables,omitempty"`
	// ModeSwitched is set from switch-mode until the next pass ends. The unaudited rows may then have been published in
	// either source.mode.
	ModeSwitched bool `json:"switched,omitempty"`
	// CatchUp contains the transactions that the relay reads again to publish the rows of a renamed table. Those rows are
	// unaudited even if Position includes their transactions.
	CatchUp *gtid.Set `json:"catch_up,omitempty"`
	// UncoveredTables lists the polled tables that exist but that the audit cannot cover, so they have no cursor.
	UncoveredTables []string `json:"unwalked,omitempty"`
	// Rules has the fingerprints of the rules under which the unaudited rows were published, by table or pattern.
	Rules map[string]Fingerprint `json:"rules,omitempty"`
	// Targets, BinlogReplacedAt and Dismissed are set only for encoding and decoding. While the audit runs, the Auditor
	// keeps them in fields of its own.
	//
	// Targets, stored under the key "goals", are the points at which the passes of an audit that is behind can end.
	// BinlogReplacedAt is when the binlog was last reset or the server replaced. Dismissed is the last period whose
	// unknown rows an operator has dismissed.
	Targets          []passTarget `json:"goals,omitempty"`
	BinlogReplacedAt time.Time    `json:"replaced,omitzero"`
	Dismissed        *dismissal   `json:"dismissed,omitempty"`

	// Checked and Repaired count rows since the audit was enabled.
	Checked  int64       `json:"checked,omitempty"`
	Repaired int64       `json:"repaired,omitempty"`
	Unknown  unknownRows `json:"unknown,omitzero"`
	// Missing counts the rows of the audit's open possible losses. RepairStopped is the reason why the audit no longer
	// repairs rows itself, or empty. The first pass that finds no such loss open resets both.
	Missing       int64  `json:"missing,omitempty"`
	RepairStopped string `json:"repair_stopped,omitempty"`

	// forgottenReason is set by decodeState if the checkpoint does not identify all unaudited rows, and says why. The next
	// pass then opens a possible loss, so that the cleanup does not delete those rows.
	forgottenReason string
}

// unknownRows counts rows that could not be checked.
type unknownRows struct {
	Rows int64     `json:"rows"`
	Why  string    `json:"why"`  // why the first row could not be checked
	From time.Time `json:"from"` // the start of the period in which the rows were written
	At   time.Time `json:"at"`   // when the last row was counted
	// UnreadParts is how many of Rows stand for an unreadable part of the binlog instead of a row.
	UnreadParts int64 `json:"unread_parts,omitempty"`
}

// knownRows returns the number of unchecked rows that are known to exist.
func (u unknownRows) knownRows() int64 { return u.Rows - u.UnreadParts }

// unlessExpired returns u, or the zero value if u is too old to show.
func (u unknownRows) unlessExpired(now time.Time) unknownRows {
	if now.Sub(u.At) > unknownRowsLifetime {
		return unknownRows{}
	}
	return u
}

// add counts more rows, which were written after from and could not be checked for the reason why. An expired count
// starts again.
func (u *unknownRows) add(rows int64, why string, from, now time.Time) {
	*u = u.unlessExpired(now)
	if u.Rows == 0 {
		u.Why = why
	}
	u.Rows, u.From, u.At = u.Rows+rows, earliest(u.From, from), now
}

// storedState is the JSON form of Checkpoint.Audit.
type storedState struct {
	state

	// IDGaps, stored under the key "holes", has each table's id gaps that contain an uncommitted or pending row, in the
	// format of formatRanges.
	IDGaps map[string]string `json:"holes,omitempty"`
	// LostIDGaps, stored under the key "lost_holes", counts the id gaps that did not fit into IDGaps.
	LostIDGaps int64 `json:"lost_holes,omitempty"`
	// HasOverflow, stored under the key "rests", says that the omitted id gaps are not really lost: each lies within the
	// Overflow range of its table's cursor.
	HasOverflow bool `json:"rests,omitempty"`
	// Skips has the positions of the skipped rows, separated by spaces. SkipsIncomplete is set if any were omitted.
	Skips           string `json:"skips,omitempty"`
	SkipsIncomplete bool   `json:"skips_are_cut,omitempty"`
}

// encodeState returns the value of Checkpoint.Audit for a state and its skipped rows. It modifies neither: the map of
// cursors is cloned, and withOverflow returns a copy of its cursor.
func encodeState(s state, skips *skippedRows) json.RawMessage {
	out := storedState{state: s, IDGaps: map[string]string{}, SkipsIncomplete: !skips.incompleteAt.IsZero()}
	out.Cursors = maps.Clone(s.Cursors)

	// Store the id gaps that contain a row, as far as they fit. All tables share the room.
	room := maxStoredIDGaps
	for _, table := range slices.Sorted(maps.Keys(s.Cursors)) {
		withRows := slices.DeleteFunc(slices.Clone(s.Cursors[table].idGaps), func(gap idRange) bool { return !gap.hasRow })
		n := min(len(withRows), room)
		room, out.LostIDGaps = room-n, out.LostIDGaps+int64(len(withRows)-n)
		if n > 0 {
			out.IDGaps[table] = formatRanges(withRows[:n])
		}

		// In poll mode no binlog would show the rows of the omitted id gaps, so store one range that contains them all. A
		// range from before a restart that has not been read yet is kept too.
		if s.Position == nil && (n < len(withRows) || s.Cursors[table].Overflow != "") {
			out.Cursors[table], out.HasOverflow = s.Cursors[table].withOverflow(withRows[n:]), true
		}
	}

	if len(skips.positions) > maxStoredSkips {
		out.SkipsIncomplete = true
	} else {
		out.Skips = strings.Join(slices.Sorted(maps.Keys(skips.positions)), " ")
	}

	text, _ := json.Marshal(out) // cannot fail for plain values
	return text
}

// decodeState parses a value of Checkpoint.Audit, which may be empty. rules are the fingerprints of the current rules.
// If the value is damaged, the audit starts afresh and reports the earlier rows as unknown. Their number is lost too,
// so they count as one row.
func decodeState(text json.RawMessage, rules map[string]Fingerprint, now time.Time) (state, skippedRows) {
	var in storedState
	var skips skippedRows
	if len(text) > 0 && json.Unmarshal(text, &in) != nil {
		in = storedState{forgottenReason: "earlier rows: its progress in the checkpoint cannot be read"}
		in.Unknown.add(1, in.forgottenReason, now, now)
	}

	for table, c := range in.Cursors {
		if c == nil {
			delete(in.Cursors, table)
		} else {
			c.idGaps = parseRanges(in.IDGaps[table])
		}
	}
	// Id gaps were omitted, and no overflow range contains them. Their rows are unknown, so the period without unknown
	// rows (Since) starts again.
	if in.LostIDGaps > 0 && !in.HasOverflow {
		in.Unknown.add(in.LostIDGaps, whyTooManyIDGaps, in.Since, now)
		in.Since = in.Through
		if in.Position == nil { // in binlog mode, the rows are still audited through their INSERTs
			in.forgottenReason = whyTooManyIDGaps
		}
	}

	for position := range strings.FieldsSeq(in.Skips) {
		skips.add(position, now)
	}

	// commonRules neither adds nor removes a table, so the keys of in.Rules are still the tables that were watched at the
	// last pass.
	//
	// A change in the set of watched tables invalidates two things. A skipped row is identified by its number among the
	// watched rows of its transaction, so the stored numbers may now mean other rows, and the list counts as incomplete.
	// And a pass assumes that all current tables were already watched at its target, so the stored targets are dropped. A
	// target that is dated in the future is dropped in any case.
	in.Rules = commonRules(in.Rules, rules)
	tablesChanged := !slices.Equal(slices.Sorted(maps.Keys(in.Rules)), slices.Sorted(maps.Keys(rules)))
	if in.SkipsIncomplete || tablesChanged && in.Skips != "" {
		skips.incompleteAt = now
	}
	in.Targets = slices.DeleteFunc(in.Targets, func(target passTarget) bool {
		return tablesChanged ||
			target.At.After(now)
	})

	// A dismissal must cover only rows that the operator was told about. That excludes the rows that this start has lost
	// track of. It also excludes new rows, which a dismissal dated in the future (by a clock that was ahead) would cover.
	if in.Dismissed != nil && (in.forgottenReason != "" || in.Dismissed.At.After(now)) {
		in.Dismissed = nil
	}
	return in.state, skips
}

// SwitchMode converts a value of Checkpoint.Audit for use in the other source.mode. The cursors are kept, so each table
// is read from where the last pass ended. position is where binlog mode begins, or nil for a switch to poll mode.
func SwitchMode(text json.RawMessage, position *gtid.Set) json.RawMessage {
	var s storedState
	if json.Unmarshal(text, &s) != nil || s.Through.IsZero() {
		return text // the audit has never run, or the value is damaged, which its next start reports
	}

	s.Position = position
	s.Columns = nil
	s.CatchUp = nil
	s.ModeSwitched = true
	s.Targets = nil
	s.Dismissed = nil

	// Stop rereading the rows that polling marked as failed. Binlog mode does not publish such a row when an operator sets
	// it back to pending.
	for _, c := range s.Cursors {
		if c != nil {
			c.Failed = ""
		}
	}

	text, _ = json.Marshal(s) // cannot fail for plain values
	return text
}

// skippedRows lists the unaudited binlog rows that the relay deliberately did not publish, such as poison rows. They
// are expected to be absent from Kafka.
type skippedRows struct {
	positions map[string]bool // each has the form "GTID#row number"
	// incompleteAt is the last time that the list became incomplete. While it is set, an absent row may have been skipped,
	// so it is unknown instead of missing. It is zero once all the omitted rows have been audited.
	incompleteAt time.Time
}

// add records that the relay has skipped the row at position. If the list is full, add marks it as incomplete instead.
func (skips *skippedRows) add(position string, now time.Time) {
	switch _, _, logged := poison.ParsePosition(position); {
	// The row is not from the binlog and needs no entry. A skipped polled row is marked as failed in its table, and the
	// rows of a snapshot are not new, so they are not audited.
	case !logged:
	case len(skips.positions) >= maxSkips:
		skips.incompleteAt = now
	case skips.positions == nil:
		skips.positions = map[string]bool{position: true}
	default:
		skips.positions[position] = true
	}
}

// dropAudited removes the rows that a pass has audited. The pass started at began, and read the binlog through
// position.
func (skips *skippedRows) dropAudited(position *gtid.Set, began time.Time) {
	// position is nil in poll mode, where no pass will read these rows from the binlog.
	maps.DeleteFunc(skips.positions, func(text string, _ bool) bool {
		id, _, _ := poison.ParsePosition(text)
		return position == nil || position.Contains(id)
	})
	// The omitted rows were all skipped before the pass began, so the pass has audited them too.
	if skips.incompleteAt.Before(began) {
		skips.incompleteAt = time.Time{}
	}
}
