package sweep

import (
	"encoding/json"
	"slices"
	"time"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
)

const (
	// maxRowsPerRound bounds the memory of a round.
	maxRowsPerRound = 1_000_000
	// failedRowGracePeriod is how long after it has fallen due a failed row is still compared. It spans a restart.
	failedRowGracePeriod = 2 * maxInterval
)

// tableScan is the rounds that compare a table from its first key to its last. Its slices are replaced, never changed.
//
// Only the whole topic shows that a record is absent. So a pass leaves out the rows that have stayed, unless it is
// their retry. Otherwise one of them would make each round read everything.
type tableScan struct {
	resumeAfter json.RawMessage // the last key of a round that has reached its limit; nil between passes

	skippedIDs    []uint64 // verify.HashID of the rows that it leaves out, in order
	skippedSeen   int      // how many of them it has come across
	undeletedIDs  []uint64 // the further rows that have stayed
	leftovers     verify.RemainingRows
	idsIncomplete bool // left has rows that are in neither list

	retryDelay time.Duration
	retryAt    time.Time // of the waiting rows
}

// nextRound returns the rows to compare, and the set to which reading adds the waiting ones.
func (t *tableState) nextRound(now time.Time) (_ verify.LeftoverRound, skippedSeen map[uint64]bool) {
	if scan := &t.scan; scan.resumeAfter == nil && (now.After(t.retryAt) || now.After(scan.retryAt)) {
		*scan = tableScan{retryDelay: scan.retryDelay}
	}

	skippedSeen = map[uint64]bool{}
	skip := func(row *outboxread.Row) bool {
		id := verify.HashID(row.ID)
		if _, isSkipped := slices.BinarySearch(t.scan.skippedIDs, id); isSkipped {
			skippedSeen[id] = true
			return true
		}
		return t.isLeftToCommand(row)
	}
	return verify.LeftoverRound{Skip: skip, AfterKey: t.scan.resumeAfter, Limit: maxRowsPerRound, Hints: t.hints, EarlierRemaining: t.scan.leftovers}, skippedSeen
}

// isLeftToCommand reports whether a row has failed, and its dead letter still waits or it has been due for long. The
// command that publishes it deletes it.
func (t *tableState) isLeftToCommand(row *outboxread.Row) bool {
	if row.State != outboxread.Failed {
		return false
	}

	old := row.Micros != 0 && time.UnixMicro(row.Micros).Before(t.comparedThrough.Add(-t.clockLead-failedRowGracePeriod))
	return old || t.hasDeadLetter != nil && t.hasDeadLetter(string(row.ID))
}

// roundResult is what a round has found.
type roundResult struct {
	verify.RoundResult

	leftovers          verify.RemainingRows
	clockLead          time.Duration
	skippedSeen        int
	someDeletesRefused bool // some deletable rows were not deleted
}

// recordRound takes the result of a round. interval is the time between two passes.
func (t *tableState) recordRound(r roundResult, interval time.Duration, now time.Time) {
	scan := &t.scan
	scan.resumeAfter, scan.leftovers, t.hints = r.NextKey, r.leftovers, r.Hints
	scan.skippedSeen += r.skippedSeen
	scan.idsIncomplete = scan.idsIncomplete || r.someDeletesRefused || len(scan.skippedIDs)+len(scan.undeletedIDs)+len(r.KeptIDHashes) >= verify.MaxKeptIDs
	if !scan.idsIncomplete {
		scan.undeletedIDs = slices.Concat(scan.undeletedIDs, r.KeptIDHashes)
	}
	if scan.resumeAfter != nil {
		return
	}

	t.recordComparison(r.leftovers, r.clockLead, interval, now)
	if scan.skippedSeen < len(scan.skippedIDs) { // some of the listed rows are gone
		t.retryAt = time.Time{}
	}
	*scan = scan.nextScan(interval, now)
}

// nextScan returns the pass after one that has ended.
func (scan *tableScan) nextScan(interval time.Duration, now time.Time) tableScan {
	skipped := slices.Concat(scan.skippedIDs, scan.undeletedIDs)
	if scan.idsIncomplete || len(skipped) == 0 {
		return tableScan{}
	}

	slices.Sort(skipped)
	next := tableScan{skippedIDs: slices.Compact(skipped), leftovers: scan.leftovers, retryDelay: scan.retryDelay, retryAt: scan.retryAt}
	if len(scan.skippedIDs) == 0 { // it has compared them all
		next.retryDelay = min(retryGrowth*max(scan.retryDelay, interval), maxPause)
		next.retryAt = now.Add(next.retryDelay)
	}
	return next
}
