package verify

import (
	"encoding/json"
	"hash/maphash"
	"slices"

	"outbox-relay/internal/readback/outboxread"
)

// MaxKeptIDs bounds Outcome.Stayed.
const MaxKeptIDs = 100_000

// LeftoverRound narrows a comparison of leftovers, and passes on what earlier ones have found. None of it can make a row
// deletable. The zero value compares all rows.
type LeftoverRound struct {
	// Skip, if set, leaves rows out. It is asked each time that a row is read.
	Skip func(*outboxread.Row) bool
	// AfterKey is Outcome.Next of the last round, and Limit lowers the number of rows. Both are for a single table.
	AfterKey json.RawMessage
	Limit    int
	Hints    OffsetHints
	// EarlierRemaining are the rows that have stayed and are left out now. Report.Left includes them.
	EarlierRemaining RemainingRows
}

// RoundResult is what a comparison of leftovers passes on to the next Round.
type RoundResult struct {
	NextKey      json.RawMessage // the last key that was read; nil unless the round has reached its limit
	Hints        OffsetHints
	KeptIDHashes []uint64 // HashID of the rows that stay although they are due
}

// HashID returns the hash of a row's id in this process.
func HashID(id []byte) uint64 { return maphash.Bytes(seed, id) }

// RoundResult returns that of CompareLeftovers.
func (r *Report) RoundResult() RoundResult {
	return RoundResult{NextKey: r.leftovers.nextKey, Hints: r.run.planner.hints, KeptIDHashes: r.leftovers.keptIDHashes}
}

// newResults returns those with which a join begins. l may be nil.
func (l *leftoverRun) newResults() leftoverResults {
	if l == nil {
		return leftoverResults{}
	}

	remaining := l.EarlierRemaining
	remaining.DeleteSQL, remaining.ids = "", slices.Clone(remaining.ids)
	return leftoverResults{remaining: remaining, nextKey: l.nextKey}
}

// rememberIfKept takes a leftover with its proof.
func (j *joiner) rememberIfKept(e *entry, p leftoverFacts) {
	due := !p.record.isTooRecent && p.status != InFlight
	isKept := p.decide(j.leftovers.KeepsRowsBeforeStart) != actionDelete

	if results := &j.report.leftovers; due && isKept && len(results.keptIDHashes) < MaxKeptIDs {
		results.keptIDHashes = append(results.keptIDHashes, HashID(e.id))
	}
}
