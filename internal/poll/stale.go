package poll

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// This file reports leftover rows from the backlog's measurements. Binlog mode marks only the rows that it publishes,
// so a row that it has passed over stays pending forever.

// firstPending describes the first pending row of a table. A measurement returns only the row's age, so the row is
// recognized by the time at which it was written.
type firstPending struct {
	written time.Time
	seen    time.Time // when a measurement first found this row
	stays   bool      // a later measurement has found the same row
}

// recordFirstPending remembers each table's first pending row from a measurement.
func (b *Backlog) recordFirstPending(values map[series]float64, m problem.Measurement, now time.Time) {
	const jitter = 5 * time.Second // how far two estimates of one row's time may differ
	b.mu.Lock()
	defer b.mu.Unlock()
	b.latest = m
	b.rounds++
	if m == problem.Due {
		b.rounds = 0
	}

	before := b.first
	b.first = map[string]firstPending{}
	for s, seconds := range values {
		if s.desc != oldestDesc || seconds == 0 {
			continue
		}
		f := firstPending{written: now.Add(-time.Duration(seconds * float64(time.Second))), seen: now}
		// The same row counts as staying only if it was first seen after the relay had caught up. While the relay was behind,
		// the row may only have been waiting for its turn.
		if old, ok := before[s.table]; ok && f.written.Sub(old.written).Abs() < jitter && old.seen.After(b.behindAt) {
			f = old
			f.stays = true
		}
		b.first[s.table] = f
	}
}

// Recount measures at once, on its own connection, and updates the result of Stale. It may be called during Run.
func (b *Backlog) Recount(ctx context.Context) {
	once, values := NewBacklog(b.opts), map[series]float64{}
	defer once.disconnect()
	if once.measure(ctx, values) == nil {
		b.recordFirstPending(values, problem.Measured, time.Now())
	}
}

// Stale returns a problem for each table whose first pending row is older than age, and has stayed pending while the
// relay was caught up. It leaves out the tables for which ignore returns true.
//
// Only a second measurement shows that an old row stays, so the result is Due until then. If every measurement finds
// another old row, as in a busy table whose times are in the wrong zone, the result becomes Unmeasured instead.
func (b *Backlog) Stale(
	age time.Duration, caughtUp bool, ignore func(table string) bool,
) (problems []problem.Problem, m problem.Measurement) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !caughtUp {
		b.behindAt, b.rounds = time.Now(), 0
	}

	m = b.latest
	for _, table := range slices.Sorted(maps.Keys(b.first)) {
		f := b.first[table]
		if time.Since(f.written) < age || ignore(table) {
			continue
		}
		// The row is old, but it has not yet been seen twice since the relay caught up.
		if !f.stays || !f.seen.After(b.behindAt) {
			m = min(m, problem.Unmeasured)
			if caughtUp && b.rounds < 2 {
				m = problem.Due
			}
			continue
		}

		problems = append(problems, problem.Problem{
			Code: problem.RowsPending, Subject: table, Rows: problem.Rows{Table: table},
			What: fmt.Sprintf("table %s has leftover rows, which the relay has already read but which are still pending, "+
				"the oldest for %s; nothing deletes them", table, quote.Span(time.Since(f.written))),
			Follows: []problem.Code{
				problem.PossibleLoss, problem.DeadLetters, problem.RowsSkipped, problem.RowsUpdated, problem.MarkingFailing,
			},
			AsEffect: "rows of " + table + " stay pending",
		})
	}
	return problems, m
}
