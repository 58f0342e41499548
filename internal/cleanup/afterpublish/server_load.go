package afterpublish

import (
	"context"
	"strconv"
	"time"
)

const (
	// A server is busy from busyThreads running threads on, if those are also busyFactor times as many as usual.
	busyThreads, busyFactor = 32, 2
	// loadAveragePeriod is roughly the time over which the usual number is averaged. No sample stands for over maxSampleWeight.
	loadAveragePeriod, maxSampleWeight = 5 * time.Minute, time.Minute
)

// serverLoad tells a peak from what is usual on a server. Work can wait for the end of a peak. But the usual load has
// no end, and includes each idle binlog dump. No number is twice its average for more than half of the time, so the
// cleanup cannot rest for good.
type serverLoad struct {
	busy           bool
	averageThreads float64
	sampledAt      time.Time
}

// addSample takes a sample of Threads_running.
func (l *serverLoad) addSample(running float64, now time.Time) {
	if l.sampledAt.IsZero() {
		l.averageThreads = running
	}
	l.busy = running >= max(busyThreads, busyFactor*l.averageThreads)

	weight := min(now.Sub(l.sampledAt), maxSampleWeight).Seconds() / loadAveragePeriod.Seconds()
	l.averageThreads += weight * (running - l.averageThreads)
	l.sampledAt = now
}

// isBusy reports whether the server is at a peak. It asks at most once a second.
func (w *writer) isBusy(ctx context.Context) bool {
	if time.Since(w.load.sampledAt) > time.Second {
		// A broken connection shows at the next statement.
		if rows, _ := w.query(ctx, "SHOW GLOBAL STATUS LIKE 'Threads_running'"); len(rows) == 1 {
			running, _ := strconv.ParseFloat(rows[0][1], 64)
			w.load.addSample(running, time.Now())
		}
	}
	return w.load.busy
}
