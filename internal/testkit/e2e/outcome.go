package e2e

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/relay/relaytest"
)

// Outcome holds the figures and the failed assertions of a fault-injection run.
type Outcome struct {
	Report *relaytest.Report

	figures  [][2]string
	failures []error
}

// Err is nil if every assertion held.
func (o *Outcome) Err() error { return errors.Join(o.failures...) }

// String returns the table of figures.
func (o *Outcome) String() string { return table(o.figures) }

// check records err as a failure, unless it is nil.
func (o *Outcome) check(err error) { o.failures = append(o.failures, err) }

func (o *Outcome) failf(format string, args ...any) { o.check(fmt.Errorf(format, args...)) }

func (o *Outcome) figure(name, format string, args ...any) {
	o.figures = append(o.figures, [2]string{name, fmt.Sprintf(format, args...)})
}

// setReport adds the assertions and figures that all runs share. replays is how many a partition may have.
func (o *Outcome) setReport(r *relaytest.Report, replays int) {
	o.Report = r
	o.check(r.Err())
	if replays == 0 && r.Duplicates > 0 {
		o.failf("%d duplicates without a restart, or under exactly-once", r.Duplicates)
	}
	o.figure("committed rows", "%d of %d keys in %d partitions", r.Committed, r.Keys, r.Partitions)
	o.figure("received", "%d", r.Received)
	o.figure("lost", "%d", r.Count(relaytest.Lost))
	o.figure("out of order", "%d", r.Count(relaytest.OutOfOrder))
	o.figure("keys on two partitions", "%d", r.Count(relaytest.TwoPartitions))
	o.figure("not committed but received", "%d", r.Count(relaytest.Phantom))
	o.figure("duplicates", "%d, at most %d replays of a partition", r.Duplicates, r.Replays)
	o.figure("duplicates that are no replayed suffix", "%d", r.Count(relaytest.Replay))
}

// table aligns names and figures.
func table(rows [][2]string) string {
	width := 0
	for _, row := range rows {
		width = max(width, len(row[0]))
	}
	var b strings.Builder
	for _, row := range rows {
		fmt.Fprintf(&b, "%-*s  %s\n", width, row[0], row[1])
	}
	return b.String()
}

// spread describes the distribution of times.
func spread(times []time.Duration) string {
	n := len(times)
	if n == 0 {
		return "none"
	}
	sorted := slices.Sorted(slices.Values(times))
	return fmt.Sprintf("median %.2f s, 90 %% below %.2f s, longest %.2f s",
		sorted[n/2].Seconds(), sorted[n*9/10].Seconds(), sorted[n-1].Seconds())
}
