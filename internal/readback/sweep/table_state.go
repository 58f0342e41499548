package sweep

import (
	"cmp"
	"context"
	"hash/maphash"
	"time"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
)

// This file decides when the sweeper compares a table with Kafka. A comparison is expensive, so each of the sweeper's
// rounds first runs a cheap probe, which reads up to 1,000 rows that may be "due": old enough that the marker should
// have deleted them. tableState remembers those rows from round to round. A comparison is needed only if the probe
// finds a due row that was not compared yet, or if it is time to retry the rows that could not be deleted. A probe
// never allows a DELETE, so a wrong guess here only makes a comparison start earlier or later.
//
// For example, with a one-hour interval, a probe finds row 7, and the comparison shows that its record is missing.
// Later probes find only row 7, so the next comparisons follow after 4, 16 and then every 24 hours. A new row 9 is
// compared without waiting for that retry.

const (
	// maxProbedRows is the most rows that a probe reads. If that many rows cannot be deleted, they hide any later rows
	// from the probe, and those later rows are found only by the next retry.
	maxProbedRows = 1000
	// probeChunk is the number of rows that each SELECT of a probe reads. It is small, because in a table without leftover
	// rows the first row is usually recent, which ends the probe.
	probeChunk = 100
	// retryGrowth is the factor by which the time between two comparisons of the same rows grows.
	retryGrowth = 4
	// maxTimeSkew limits tableState.timeSkew. It is the largest difference between two time zones.
	maxTimeSkew = 26 * time.Hour
	// maxUnreportedFailures is how many consecutive comparisons of a table may fail before the error is reported as a
	// problem.
	maxUnreportedFailures = 1
)

var rowHashSeed = maphash.MakeSeed()

// tableState is the Sweeper's state for one table. A round works on a copy, which shares the map probedRows with the
// stored state. So that map must be replaced instead of modified.
type tableState struct {
	// probedRows has the rows that the latest probe found, by a hash of their values. It is nil before the first probe.
	probedRows map[uint64]probedRow
	// timeSkew is how much older the table's rows look than they are, for example because the application writes its time
	// column in another zone. Comparisons measure it (verify.Report.TimeSkew). Probes subtract it from their time limit,
	// because they would otherwise keep finding rows that are not due.
	timeSkew time.Duration

	leftovers  verify.RemainingRows // the rows that could not be deleted, which are reported as a problem
	retryDelay time.Duration        // the delay from which retryAt was computed
	retryAt    time.Time            // when to compare the same rows again, after a growing delay; zero for the next round

	scan       tableScan          // the progress of a comparison, which can take several rounds
	nextScanAt time.Time          // one interval after the last comparison; new rows do not start one earlier
	hints      verify.OffsetHints // where earlier comparisons found records in Kafka
	// comparedThrough is an earlier value of dueBefore, up to which all rows count as compared with Kafka. The first probe
	// sets it, and rounds advance it. Comparisons leave out a row that is marked as failed once it is older than this time
	// by failedRowGracePeriod, so the time must not advance past a row that was not compared.
	comparedThrough time.Time

	hasDeadLetter func(id string) bool // reports whether a row may have a pending dead letter; may be nil

	failures int   // the number of consecutive comparisons that have failed
	err      error // the latest error, once failures exceeds maxUnreportedFailures
}

// probedRow is a row that a probe has found.
type probedRow struct {
	firstSeen       time.Time // when a probe first found the row
	isDue           bool      // the row is old enough to be deleted
	isPending       bool      // the row is not marked as failed
	isMarkedSent    bool      // a column suggests that another publisher has sent the row
	wasCompared     bool      // a comparison has finished since the row became due
	isLeftToCommand bool      // the row has failed and is probably not in Kafka; fix or redrive will delete it
	hasDeadLetter   bool      // the row may have a pending dead letter
}

// probe reads the first maxProbedRows leftover rows of source, and records them in t. After an error, the rows of the
// previous probe stay. dueBefore is the time up to which the marker has cleaned the table, less a margin.
//
// ReadLeftovers reads in key order. It returns the rows that are not marked as published, are not ignored by the rules,
// and either are older than the given time or have no time.
func (t *tableState) probe(
	ctx context.Context, rows *outboxread.Reader, source *outboxread.Table, dueBefore time.Time, s *outboxread.ConnCache,
) error {
	found, now := map[uint64]probedRow{}, time.Now()

	// A row without a time is normally due only once the probes have seen it for long enough. With a delayed delete that
	// can take days, and each restart would begin the wait again. So the first probe treats such rows as due. The
	// comparison still checks their age, by the timestamps of their records.
	presumeDue := t.probedRows == nil && source.Policy.Delay > 0
	scanOptions := outboxread.Scan{ConnCache: s, ChunkRows: probeChunk, OnlyNeededColumns: true}
	t.comparedThrough = cmp.Or(t.comparedThrough, dueBefore)

	_, err := rows.ReadLeftovers(ctx, source, dueBefore.Add(-t.timeSkew), maxProbedRows,
		scanOptions, func(row *outboxread.Row) error {
			hash := hashRowValues(row)
			probed, known := t.probedRows[hash]
			if !known {
				probed.firstSeen = now
			}

			// A row with a time (Micros) is due, because ReadLeftovers returns such a row only if it is old enough. A row
			// without a time was written before a probe first saw it, so it is due once firstSeen is old enough.
			probed.isDue = probed.isDue || row.Micros != 0 || presumeDue || probed.firstSeen.Before(dueBefore)
			probed.isPending, probed.isMarkedSent = row.State != outboxread.Failed, row.LooksSent
			probed.isLeftToCommand = t.isLeftToCommand(row)
			probed.hasDeadLetter = t.hasDeadLetter != nil && t.hasDeadLetter(string(row.ID))
			found[hash] = probed
			return nil
		})
	if err == nil {
		t.recordProbe(found)
	}
	return err
}

// hashRowValues identifies a row from one probe to the next. If a column that the probe reads is updated, the row
// counts as new. If two rows have the same hash, they count as one row.
func hashRowValues(row *outboxread.Row) uint64 {
	var h maphash.Hash
	h.SetSeed(rowHashSeed)
	for _, cell := range row.Cells {
		h.Write(cell.Raw)
	}
	return h.Sum64()
}

// recordProbe stores the rows that a probe has found. If the probe shows that some of the reported rows are gone,
// recordProbe lowers their count without waiting for a comparison.
func (t *tableState) recordProbe(found map[uint64]probedRow) {
	// If the dead letter of a compared row is no longer pending, a command may have published the row. Compare it again in
	// the next round.
	for hash, probed := range found {
		if was := t.probedRows[hash]; was.wasCompared && was.hasDeadLetter && !probed.hasDeadLetter {
			t.retryAt = time.Time{}
		}
	}

	t.probedRows = found

	// Estimate in pending how many rows a comparison would report now. The last comparison has divided the pending rows
	// that it could not delete into three counts in t.leftovers. The estimate is for the first, so it subtracts the
	// others:
	//   - Count has the rows that are reported as a problem.
	//   - Discarded has the rows that the relay left unpublished on purpose. A probe cannot recognize these rows, so the
	//     estimate assumes that all of them are still there.
	//   - AlreadySent has the rows that another publisher seems to have sent. The estimate subtracts no more of these rows
	//     than the probe still sees.
	var due, pending, sent int64
	for _, probed := range found {
		if probed.isDue {
			due++
		}
		if probed.isDue && probed.isPending {
			pending++
		}
		if probed.isDue && probed.isMarkedSent {
			sent++
		}
	}
	pending = max(pending-t.leftovers.Discarded-min(sent, t.leftovers.AlreadySent), 0)

	switch {
	case due == 0:
		// The table has no leftover rows, so clear the reported rows, any unfinished scan, the retries and the errors. The
		// function hasDeadLetter is cleared too, but the sweeper sets it again in each round.
		*t = tableState{
			probedRows: found, timeSkew: t.timeSkew, nextScanAt: t.nextScanAt, comparedThrough: t.comparedThrough,
			hints: t.hints,
		}
	case len(found) < maxProbedRows && pending < t.leftovers.Count:
		// The probe has seen all due rows, and they are fewer than reported. The row that the problem gives as an example may
		// be gone too, so compare again in the next round.
		t.leftovers.Count, t.retryAt = pending, time.Time{}
	}
}

// needsComparison reports whether this round should compare the table with Kafka. It should if a comparison is
// unfinished, if the probe has found a new due row, or if the retry of the known rows is due.
func (t *tableState) needsComparison(now time.Time) bool {
	retryIsDue := now.After(t.retryAt)
	listMayBeStale := retryIsDue && t.leftovers.Count != 0

	switch {
	case t.scan.resumeAfter != nil:
		// The previous round has stopped at its row limit, before the end of the table.
		return true
	case now.Before(t.nextScanAt) && !listMayBeStale:
		// Rounds are more frequent while there is a problem, but new rows are still compared only at the usual interval.
		// Only a retry of the reported rows may come sooner, so that the status does not stay outdated.
		return false
	}
	return t.hasRowsToCompare(retryIsDue)
}

// hasRowsToCompare reports whether the latest probe has found a due row that is worth comparing. Rows that were already
// compared count only if includeCompared is set.
func (t *tableState) hasRowsToCompare(includeCompared bool) bool {
	// A failed row that is left to a command is normally no reason for a comparison, because it is unlikely to be in
	// Kafka. But if the probe has reached its limit, such rows may hide other rows, which only a comparison would find.
	hidesOthers := len(t.probedRows) >= maxProbedRows
	for _, probed := range t.probedRows {
		isWorthComparing := probed.isDue && (!probed.isLeftToCommand || hidesOthers)
		if isWorthComparing && (includeCompared || !probed.wasCompared) {
			return true
		}
	}
	return false
}

// recordComparison records that a comparison has reached the end of the table, and schedules the retry. left describes
// the rows that remain, and interval is the usual time between two rounds. skew is the time skew that the comparison
// has measured. It can raise t.timeSkew, but never lowers it.
func (t *tableState) recordComparison(left verify.RemainingRows, skew, interval time.Duration, now time.Time) {
	// Mark the due rows as compared, in a new map because the old one is shared. If any of them is new, the retry delay
	// starts again: it is reset here and multiplied below, so the first retry comes after retryGrowth intervals.
	rows := make(map[uint64]probedRow, len(t.probedRows))
	for hash, probed := range t.probedRows {
		if probed.isDue && !probed.wasCompared {
			t.retryDelay, probed.wasCompared = interval, true
		}
		rows[hash] = probed
	}

	t.probedRows, t.leftovers, t.timeSkew = rows, left, min(max(t.timeSkew, skew), maxTimeSkew)
	t.retryDelay = min(retryGrowth*t.retryDelay, maxPause)
	t.retryAt, t.nextScanAt = now.Add(t.retryDelay), now.Add(interval)
}

// recordAttempt records whether an attempt to compare and delete the table's rows has failed. It returns true only for
// the failure at which the error starts to be reported, so that the caller logs the error once.
func (t *tableState) recordAttempt(err error) bool {
	if err == nil {
		t.failures, t.err = 0, nil
		return false
	}

	t.failures++
	if t.failures > maxUnreportedFailures {
		t.err = err
	}
	return t.failures == maxUnreportedFailures+1
}
