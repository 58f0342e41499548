package sweep

import (
	"encoding/json"
	"slices"
	"time"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
)

// This file chooses the rows that the sweeper compares with Kafka in one round. A round compares at most a million
// rows, so a scan of the whole table (tableScan) can take several rounds.
//
// Finding a record in Kafka is usually cheap, but showing that a record is missing means reading the whole topic. A
// single row without a record would make every scan that expensive. So a scan skips the rows that earlier scans could
// not delete, until their retry is due. For example, with a one-hour interval, row 7 is found missing at 12:00. The
// scans for new rows at 13:00 and 14:00 skip row 7. It is compared again 4 hours after the first attempt, then after 16
// more hours, and then once a day.
//
// In each round, Sweeper.sweepTable calls nextRound, compares the selected rows, deletes the delivered rows, and calls
// recordRound. If the round fails, recordRound is not called, so the scan does not advance.

const (
	// maxRowsPerRound limits the rows of one table that a round compares, and so the memory that the round needs.
	maxRowsPerRound = 1_000_000
	// failedRowGracePeriod is how long a row that is marked as failed is still compared after it has become due for
	// deletion. The row may have been published in the meantime. The period is long enough that a restart of the relay
	// does not make the sweeper miss the row.
	failedRowGracePeriod = 2 * maxInterval
)

// tableScan is the state of one comparison of a table from its first key to its last. Between two scans, it has the
// rows that the next scan will skip. Copies of a tableScan share its slices, so the slices must be replaced instead of
// modified.
type tableScan struct {
	// resumeAfter is the last key that the previous round has read, if that round reached its row limit. It is nil between
	// scans.
	resumeAfter json.RawMessage

	skippedIDs    []uint64             // the sorted verify.HashID values of the rows that this scan skips
	skippedSeen   int                  // how many of the skipped rows this scan has found in the table
	undeletedIDs  []uint64             // the hashes of the rows that this scan has compared, but must keep
	leftovers     verify.RemainingRows // describes the rows to report, both skipped and compared
	idsIncomplete bool                 // some remaining rows are in neither list of hashes

	// retryDelay is the delay from which retryAt was computed, and retryAt is when the skipped rows must be compared
	// again. Unlike tableState.retryAt, this time is not postponed by scans for new rows.
	retryDelay time.Duration
	retryAt    time.Time
}

// nextRound returns the selection of rows for the next round. While that round reads the table, it adds to skippedSeen
// the hash of each row of skippedIDs that it finds.
func (t *tableState) nextRound(now time.Time) (_ verify.LeftoverRound, skippedSeen map[uint64]bool) {
	// If a new scan begins and a retry is due, forget the skipped rows, so that the scan compares all rows. Either of two
	// times can make the retry due. t.retryAt is set after every finished scan, and is cleared to force a retry.
	// scan.retryAt ensures that a steady supply of new rows cannot postpone the retry for ever.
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

	return verify.LeftoverRound{
		Skip: skip, AfterKey: t.scan.resumeAfter, Limit: maxRowsPerRound, Hints: t.hints,
		EarlierRemaining: t.scan.leftovers,
	}, skippedSeen
}

// isLeftToCommand reports whether the sweeper need not compare a row, because the row is marked as failed and is
// unlikely to be in Kafka. That is the case if the row's dead letter is still pending, or if the row has been due for
// longer than failedRowGracePeriod. The command that eventually publishes the row, such as fix or redrive, also deletes
// it.
func (t *tableState) isLeftToCommand(row *outboxread.Row) bool {
	if row.State != outboxread.Failed {
		return false
	}

	// Micros is the row's time, or 0 if it has none. A row from before comparedThrough was already due at an earlier
	// comparison. If the row is older still by the whole grace period, even allowing for timeSkew, that period is over.
	old := row.Micros != 0 && time.UnixMicro(row.Micros).Before(t.comparedThrough.Add(-t.timeSkew-failedRowGracePeriod))
	return old || t.hasDeadLetter != nil && t.hasDeadLetter(string(row.ID))
}

// roundResult is the result of one round's comparison of one table.
type roundResult struct {
	verify.RoundResult

	leftovers          verify.RemainingRows // the rows to report, including those of the scan's earlier rounds
	timeSkew           time.Duration        // how much older some rows look than their records in Kafka
	skippedSeen        int                  // how many of the skipped rows the round has found in the table
	someDeletesRefused bool                 // some rows were found in Kafka, but could not be deleted
}

// recordRound adds the result of a round to the current scan. If the round has reached the end of the table,
// recordRound also ends the scan and prepares the next. interval is the usual time between two scans.
func (t *tableState) recordRound(r roundResult, interval time.Duration, now time.Time) {
	scan := &t.scan
	scan.resumeAfter, scan.leftovers, t.hints = r.NextKey, r.leftovers, r.Hints
	scan.skippedSeen += r.skippedSeen

	// The round does not return the ids of rows whose DELETE was refused, and the number of remembered ids is limited.
	scan.idsIncomplete = scan.idsIncomplete || r.someDeletesRefused ||
		len(scan.skippedIDs)+len(scan.undeletedIDs)+len(r.KeptIDHashes) >= verify.MaxKeptIDs
	if !scan.idsIncomplete {
		scan.undeletedIDs = slices.Concat(scan.undeletedIDs, r.KeptIDHashes)
	}

	if scan.resumeAfter != nil {
		return
	}

	// The scan has reached the end of the table. Store the rows to report, and schedule their retry.
	t.recordComparison(r.leftovers, r.timeSkew, interval, now)

	// If some skipped rows are no longer in the table, the reported count is outdated. Make the next scan compare all
	// rows.
	if scan.skippedSeen < len(scan.skippedIDs) {
		t.retryAt = time.Time{}
	}
	*scan = scan.nextScan(interval, now)
}

// nextScan returns the initial state of the scan that follows this finished scan. The next scan skips all rows that
// this scan has skipped or kept. If the ids of those rows are not all known, the next scan skips nothing, because it
// could not tell which rows are already counted.
func (scan *tableScan) nextScan(interval time.Duration, now time.Time) tableScan {
	skipped := slices.Concat(scan.skippedIDs, scan.undeletedIDs)
	if scan.idsIncomplete || len(skipped) == 0 {
		return tableScan{}
	}

	slices.Sort(skipped)
	next := tableScan{
		skippedIDs: slices.Compact(skipped), leftovers: scan.leftovers, retryDelay: scan.retryDelay, retryAt: scan.retryAt,
	}

	// A scan that skipped nothing has compared all remaining rows, so their next retry is scheduled, with a longer delay.
	if len(scan.skippedIDs) == 0 {
		next.retryDelay = min(retryGrowth*max(scan.retryDelay, interval), maxPause)
		next.retryAt = now.Add(next.retryDelay)
	}
	return next
}
