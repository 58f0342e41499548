package sweep

import (
	"cmp"
	"context"
	"hash/maphash"
	"time"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
)

const (
	// maxProbedRows is how many of a table's rows are remembered. Rows after them wait for the next retry.
	maxProbedRows = 1000
	// probeChunk keeps the probe of a healthy table small: its first row ends it.
	probeChunk = 100
	// retryGrowth is the factor by which the time between two comparisons of the same rows grows.
	retryGrowth = 4
	// maxClockLead is the most by which a time zone makes rows look older.
	maxClockLead = 26 * time.Hour
	// maxUnreportedFailures is how many sweeps in a row may fail before that is listed.
	maxUnreportedFailures = 1
)

var rowHashSeed = maphash.MakeSeed()

// tableState is what a Sweeper knows about one table. Its map is replaced, never changed.
type tableState struct {
	probedRows map[uint64]probedRow // the first ones that should be gone, by a hash of their values; nil before a probe
	clockLead  time.Duration        // see verify.Report.Lead

	leftovers  verify.RemainingRows
	retryDelay time.Duration
	retryAt    time.Time

	scan            tableScan
	nextScanAt      time.Time // before which new rows begin no pass
	comparedThrough time.Time // rows from before it were compared, or are presumed to be
	hints           verify.OffsetHints

	hasDeadLetter func(id string) bool // may be nil

	failures int // in a row
	err      error
}

// probedRow is a row that a probe has found.
type probedRow struct {
	firstSeen       time.Time // first
	isDue           bool      // a row without a time is due only once it was seen for long enough
	isPending       bool      // it is not marked as failed
	isMarkedSent    bool      // see outboxread.Row.CalledSent
	wasCompared     bool
	isLeftToCommand bool // see isLeftToCommand
	hasDeadLetter   bool // it may have a dead letter that waits
}

// probe reads the first rows that were written before a time.
func (t *tableState) probe(
	ctx context.Context, rows *outboxread.Reader, source *outboxread.Table, before time.Time, s *outboxread.ConnCache,
) error {
	found, now := map[uint64]probedRow{}, time.Now()
	// Restarts could otherwise keep a row from ever being seen for a whole delay.
	presumeDue := t.probedRows == nil && source.Policy.Delay > 0
	scanOptions := outboxread.Scan{ConnCache: s, ChunkRows: probeChunk, OnlyNeededColumns: true}
	t.comparedThrough = cmp.Or(t.comparedThrough, before)
	_, err := rows.ReadLeftovers(ctx, source, before.Add(-t.clockLead), maxProbedRows, scanOptions, func(row *outboxread.Row) error {
		hash := hashRowValues(row)
		c, known := t.probedRows[hash]
		if !known {
			c.firstSeen = now
		}
		c.isDue = c.isDue || row.Micros != 0 || presumeDue || c.firstSeen.Before(before)
		c.isPending, c.isMarkedSent = row.State != outboxread.Failed, row.LooksSent
		c.isLeftToCommand = t.isLeftToCommand(row)
		c.hasDeadLetter = t.hasDeadLetter != nil && t.hasDeadLetter(string(row.ID))
		found[hash] = c
		return nil
	})
	if err == nil {
		t.recordProbe(found)
	}
	return err
}

func hashRowValues(row *outboxread.Row) uint64 {
	var h maphash.Hash
	h.SetSeed(rowHashSeed)
	for _, cell := range row.Cells {
		h.Write(cell.Raw)
	}
	return h.Sum64()
}

// recordProbe takes the result of a probe. It lowers the number of listed rows if some have gone.
func (t *tableState) recordProbe(found map[uint64]probedRow) {
	for hash, c := range found {
		if was := t.probedRows[hash]; was.wasCompared && was.hasDeadLetter && !c.hasDeadLetter { // a command may have published it
			t.retryAt = time.Time{}
		}
	}

	t.probedRows = found
	var due, pending, sent int64
	for _, c := range found {
		if c.isDue {
			due++
		}
		if c.isDue && c.isPending {
			pending++
		}
		if c.isDue && c.isMarkedSent {
			sent++
		}
	}
	pending = max(pending-t.leftovers.Discarded-min(sent, t.leftovers.AlreadySent), 0)

	switch {
	case due == 0:
		*t = tableState{probedRows: found, clockLead: t.clockLead, nextScanAt: t.nextScanAt, comparedThrough: t.comparedThrough, hints: t.hints}
	case len(found) < maxProbedRows && pending < t.leftovers.Count:
		t.leftovers.Count, t.retryAt = pending, time.Time{} // the first of them may be another now
	}
}

// needsComparison reports whether a row is due that was not compared yet, or not lately.
func (t *tableState) needsComparison(now time.Time) bool {
	retryIsDue := now.After(t.retryAt)
	listMayBeStale := retryIsDue && t.leftovers.Count != 0
	switch {
	case t.scan.resumeAfter != nil:
		return true
	case now.Before(t.nextScanAt) && !listMayBeStale: // only a list that may be stale cannot wait
		return false
	}
	return t.hasRowsToCompare(retryIsDue)
}

// hasRowsToCompare reports whether the probe has found a reason for a pass: a new row, or with again any row.
func (t *tableState) hasRowsToCompare(includeCompared bool) bool {
	hidesOthers := len(t.probedRows) >= maxProbedRows
	for _, c := range t.probedRows {
		isWorthComparing := c.isDue && (!c.isLeftToCommand || hidesOthers)
		if isWorthComparing && (includeCompared || !c.wasCompared) {
			return true
		}
	}
	return false
}

// recordComparison takes the result of a comparison. interval is the time between two rounds.
func (t *tableState) recordComparison(left verify.RemainingRows, clockLead, interval time.Duration, now time.Time) {
	rows := make(map[uint64]probedRow, len(t.probedRows))
	for hash, c := range t.probedRows {
		if c.isDue && !c.wasCompared {
			t.retryDelay, c.wasCompared = interval, true
		}
		rows[hash] = c
	}
	t.probedRows, t.leftovers, t.clockLead = rows, left, min(max(t.clockLead, clockLead), maxClockLead)
	t.retryDelay = min(retryGrowth*t.retryDelay, maxPause)
	t.retryAt, t.nextScanAt = now.Add(t.retryDelay), now.Add(interval)
}

// recordAttempt takes the result of a sweep, and reports whether its error is listed from now on.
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
