package afterpublish

import (
	"context"
	"strconv"
	"time"
)

// This file detects load peaks on the MySQL server, so that the cleanup can pause and leave the capacity to the
// application. It samples the status variable Threads_running. A fixed threshold would not work: some servers are
// always above it, partly because each idle binlog connection counts as running, and the cleanup would then be slow for
// ever. So a sample is also compared with the recent average. For example, 50 running threads are a peak if the average
// is 10, but not if it is 40. A value cannot be twice its own average for more than half of the time, so the cleanup
// always gets time to work.

const (
	// busyThreads running threads or more make a server busy, if they are also at least busyFactor times the average.
	busyThreads, busyFactor = 32, 2
	// loadAveragePeriod is roughly the time that the average covers. A sample is weighted by the time since the previous
	// sample, up to maxSampleWeight, so that one sample after a long idle time cannot replace the average.
	loadAveragePeriod, maxSampleWeight = 5 * time.Minute, time.Minute
)

// serverLoad tracks the number of running threads on one server. It is not safe for concurrent use.
type serverLoad struct {
	busy           bool      // the latest sample was a peak
	averageThreads float64   // an exponential moving average, which starts at the first sample
	sampledAt      time.Time // the time of the latest sample
}

// addSample records a value of Threads_running, and decides whether the server is busy.
func (l *serverLoad) addSample(running float64, now time.Time) {
	if l.sampledAt.IsZero() {
		l.averageThreads = running
	}
	l.busy = running >= max(busyThreads, busyFactor*l.averageThreads)

	weight := min(now.Sub(l.sampledAt), maxSampleWeight).Seconds() / loadAveragePeriod.Seconds()
	l.averageThreads += weight * (running - l.averageThreads)
	l.sampledAt = now
}

// isBusy reports whether the server to which the writer is connected has a load peak. It takes a new sample at most
// once a second.
func (w *writer) isBusy(ctx context.Context) bool {
	if time.Since(w.load.sampledAt) > time.Second {
		// An error can be ignored here. If the connection is broken, the writer's next statement fails too.
		if rows, _ := w.query(ctx, "SHOW GLOBAL STATUS LIKE 'Threads_running'"); len(rows) == 1 {
			running, _ := strconv.ParseFloat(rows[0][1], 64)
			w.load.addSample(running, time.Now())
		}
	}
	return w.load.busy
}
