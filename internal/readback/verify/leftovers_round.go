package verify

import (
	"encoding/json"
	"hash/maphash"
	"slices"

	"outbox-relay/internal/readback/outboxread"
)

// A table may have too many leftover rows to compare at once, so the sweeper calls CompareLeftovers repeatedly. Each
// call is a round. This file has the state that is carried between rounds: a round's Report returns a RoundResult, and
// the sweeper uses that result to fill in the LeftoverRound of the next call. The next round can then continue after
// the last key, and leave out rows that are already known to stay.

// MaxKeptIDs limits the length of RoundResult.KeptIDHashes.
const MaxKeptIDs = 100_000

// LeftoverRound limits which leftover rows a round compares, and carries the results of earlier rounds. None of its
// fields can cause a row to be deleted that would otherwise be kept. The zero value compares all rows.
type LeftoverRound struct {
	// Skip, if set, reports whether to leave a row out. It is called each time that the row is read, so it is called again
	// when DeleteDelivered rereads the rows.
	Skip func(*outboxread.Row) bool
	// AfterKey is the RoundResult.NextKey of the previous round, and this round starts after that primary key. Limit, if
	// not zero, is the most rows to read. Both may be used only if the request selects a single table.
	AfterKey json.RawMessage
	Limit    int
	Hints    OffsetHints // where earlier rounds found records in Kafka, which speeds up the search
	// EarlierRemaining describes the rows that earlier rounds could not delete and that this round leaves out.
	// Report.Remaining includes them.
	EarlierRemaining RemainingRows
}

// RoundResult is what one round passes on to the next.
type RoundResult struct {
	NextKey      json.RawMessage // the last primary key that was read; nil unless the round reached its row limit
	Hints        OffsetHints     // see LeftoverRound.Hints
	KeptIDHashes []uint64        // the HashID of each row that is old enough to be deleted, but is kept
}

// HashID returns the hash of a row's id. The hash is valid only within this process.
func HashID(id []byte) uint64 { return maphash.Bytes(seed, id) }

// RoundResult returns the state for the next round. The report must come from CompareLeftovers.
func (r *Report) RoundResult() RoundResult {
	return RoundResult{NextKey: r.leftovers.nextKey, Hints: r.run.planner.hints, KeptIDHashes: r.leftovers.keptIDHashes}
}

// newResults returns the initial leftover results of a new Report, which include the remaining rows of earlier rounds.
// l is nil if the comparison is not of leftover rows.
func (l *leftoverRun) newResults() leftoverResults {
	if l == nil {
		return leftoverResults{}
	}

	remaining := l.EarlierRemaining
	remaining.DeleteSQL, remaining.ids = "", slices.Clone(remaining.ids)
	return leftoverResults{remaining: remaining, nextKey: l.nextKey}
}

// rememberIfKept adds the id of the row e to RoundResult.KeptIDHashes if the row is old enough to be deleted, but must
// be kept. p holds what the comparison has found out about the row.
func (j *joiner) rememberIfKept(e *entry, p leftoverFacts) {
	// A row that is too recent or still in flight may become deletable soon, so later rounds must not leave it out.
	due := !p.record.isTooRecent && p.status != InFlight
	isKept := p.decide(j.leftovers.KeepsRowsBeforeStart) != actionDelete

	if results := &j.report.leftovers; due && isKept && len(results.keptIDHashes) < MaxKeptIDs {
		results.keptIDHashes = append(results.keptIDHashes, HashID(e.id))
	}
}
