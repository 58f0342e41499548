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
	// probedRows is how many of a table's rows are remembered. Rows after them wait for the next retry.
	probedRows = 1000
	// probeChunk keeps the probe of a healthy table small: its first row ends it.
	probeChunk = 100
	// retryGrowth is the factor by which the time between two comparisons of the same rows grows.
	retryGrowth = 4
	// maxLead is the most by which a time zone makes rows look older.
	maxLead = 26 * time.Hour
	// quietFailures is how many sweeps in a row may fail before that is listed.
	quietFailures = 1
)

var seed = maphash.MakeSeed()

// table is what a Sweeper knows about one table. Its map is replaced, never changed.
type table struct {
	rows map[uint64]candidate // the first ones that should be gone, by a hash of their values; nil before a probe
	lead time.Duration        // see verify.Report.Lead

	left    verify.Left
	retry   time.Duration
	retryAt time.Time

	pass    pass
	nextAt  time.Time // before which new rows begin no pass
	covered time.Time // rows from before it were compared, or are presumed to be
	hints   verify.Hints

	isDeadLetter func(id string) bool // may be nil

	failures int // in a row
	err      error
}

// candidate is a row that a probe has found.
type candidate struct {
	seen     time.Time // first
	due      bool      // a row without a time is due only once it was seen for long enough
	pending  bool      // it is not marked as failed
	sent     bool      // see outboxread.Row.CalledSent
	compared bool
	idle     bool // see awaitsCommand
	lettered bool // it may have a dead letter that waits
}

// probe reads the first rows that were written before a time.
func (t *table) probe(
	ctx context.Context, rows *outboxread.Reader, source *outboxread.Table, before time.Time, s *outboxread.Session,
) error {
	found, now := map[uint64]candidate{}, time.Now()
	// Restarts could otherwise keep a row from ever being seen for a whole delay.
	presumed := t.rows == nil && source.Policy.Delay > 0
	how := outboxread.Scan{Session: s, Chunk: probeChunk, Narrow: true}
	t.covered = cmp.Or(t.covered, before)
	_, err := rows.ReadLeftovers(ctx, source, before.Add(-t.lead), probedRows, how, func(row *outboxread.Row) error {
		hash := hashOf(row)
		c, known := t.rows[hash]
		if !known {
			c.seen = now
		}
		c.due = c.due || row.Micros != 0 || presumed || c.seen.Before(before)
		c.pending, c.sent = row.State != outboxread.Failed, row.CalledSent
		c.idle = t.awaitsCommand(row)
		c.lettered = t.isDeadLetter != nil && t.isDeadLetter(string(row.ID))
		found[hash] = c
		return nil
	})
	if err == nil {
		t.probed(found)
	}
	return err
}

func hashOf(row *outboxread.Row) uint64 {
	var h maphash.Hash
	h.SetSeed(seed)
	for _, cell := range row.Cells {
		h.Write(cell.Raw)
	}
	return h.Sum64()
}

// probed takes the result of a probe. It lowers the number of listed rows if some have gone.
func (t *table) probed(found map[uint64]candidate) {
	for hash, c := range found {
		if was := t.rows[hash]; was.compared && was.lettered && !c.lettered { // a command may have published it
			t.retryAt = time.Time{}
		}
	}

	t.rows = found
	var due, pending, sent int64
	for _, c := range found {
		if c.due {
			due++
		}
		if c.due && c.pending {
			pending++
		}
		if c.due && c.sent {
			sent++
		}
	}
	pending = max(pending-t.left.GivenUp-min(sent, t.left.Sent), 0)

	switch {
	case due == 0:
		*t = table{rows: found, lead: t.lead, nextAt: t.nextAt, covered: t.covered, hints: t.hints}
	case len(found) < probedRows && pending < t.left.Rows:
		t.left.Rows, t.retryAt = pending, time.Time{} // the first of them may be another now
	}
}

// needsComparison reports whether a row is due that was not compared yet, or not lately.
func (t *table) needsComparison(now time.Time) bool {
	retries := now.After(t.retryAt)
	listMayBeStale := retries && t.left.Rows != 0
	switch {
	case t.pass.after != nil:
		return true
	case now.Before(t.nextAt) && !listMayBeStale: // only a list that may be stale cannot wait
		return false
	}
	return t.hasDue(retries)
}

// hasDue reports whether the probe has found a reason for a pass: a new row, or with again any row.
func (t *table) hasDue(again bool) bool {
	hidesOthers := len(t.rows) >= probedRows
	for _, c := range t.rows {
		isWorthComparing := c.due && (!c.idle || hidesOthers)
		if isWorthComparing && (again || !c.compared) {
			return true
		}
	}
	return false
}

// compared takes the result of a comparison. interval is the time between two rounds.
func (t *table) compared(left verify.Left, lead, interval time.Duration, now time.Time) {
	rows := make(map[uint64]candidate, len(t.rows))
	for hash, c := range t.rows {
		if c.due && !c.compared {
			t.retry, c.compared = interval, true
		}
		rows[hash] = c
	}
	t.rows, t.left, t.lead = rows, left, min(max(t.lead, lead), maxLead)
	t.retry = min(retryGrowth*t.retry, maxRest)
	t.retryAt, t.nextAt = now.Add(t.retry), now.Add(interval)
}

// attempted takes the result of a sweep, and reports whether its error is listed from now on.
func (t *table) attempted(err error) bool {
	if err == nil {
		t.failures, t.err = 0, nil
		return false
	}
	t.failures++
	if t.failures > quietFailures {
		t.err = err
	}
	return t.failures == quietFailures+1
}
