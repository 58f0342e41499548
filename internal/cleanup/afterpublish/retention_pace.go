package afterpublish

import (
	"cmp"
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/support/backoff"
)

const (
	// After each batch the cleaner rests a multiple of the time that it took.
	defaultPauseFactor  = 9.0
	minPauseFactor      = 0.1
	overloadPauseFactor = defaultPauseFactor + busyPauseFactor
	// pauseFactorStep is the factor by which one batch changes that multiple.
	pauseFactorStep = 4

	// A DELETE is slow if it takes slowFactor times as long as usual. Below minSlowDelete it never is, and from alwaysSlowDelete always.
	slowFactor       = 4
	minSlowDelete    = 100 * time.Millisecond
	alwaysSlowDelete = time.Second

	// maxReplicaLag is the lag from which a replica strains, beyond the delay that it is set to.
	maxReplicaLag       = 5
	replicaPollInterval = time.Second
	replicaRetryDelay   = time.Minute
)

// retentionPace decides how hard retention works on one table. The zero value is gentle.
type retentionPace struct {
	factor          float64
	usualDeleteTime time.Duration // of a DELETE
}

// batchLoad is what one batch has shown.
type batchLoad struct {
	hasBacklog    bool          // expired rows are piling up
	isOverloaded  bool          // the server is busy, or a replica lags
	longestDelete time.Duration // the longest DELETE
}

// adjust shortens the rests while rows pile up and all is calm, and otherwise lengthens them.
func (p *retentionPace) adjust(b batchLoad) {
	slowerThanUsual := p.usualDeleteTime > 0 && b.longestDelete > max(slowFactor*p.usualDeleteTime, minSlowDelete)
	slow := slowerThanUsual || b.longestDelete >= alwaysSlowDelete
	switch {
	case !b.hasBacklog: // a few rows say nothing about the time of many
	case p.usualDeleteTime == 0:
		p.usualDeleteTime = b.longestDelete
	case b.longestDelete < p.usualDeleteTime:
		p.usualDeleteTime -= (p.usualDeleteTime - b.longestDelete) / 8
	default: // a slowdown becomes usual only after many batches
		p.usualDeleteTime += (b.longestDelete - p.usualDeleteTime) / 256
	}
	switch {
	case b.isOverloaded:
		p.factor = overloadPauseFactor
	case slow || !b.hasBacklog:
		p.factor = min(pauseFactorStep*p.pauseFactor(), defaultPauseFactor)
	default:
		p.factor = max(p.pauseFactor()/pauseFactorStep, minPauseFactor)
	}
}

func (p *retentionPace) pauseFactor() float64 { return cmp.Or(p.factor, defaultPauseFactor) }

// pauseAfter returns how long to wait after work that deleted so many rows. rate is the limit per second, or 0.
func (p *retentionPace) pauseAfter(took time.Duration, rows, rate int) time.Duration {
	pause := min(time.Duration(float64(took)*p.pauseFactor()), maxPause)
	if rate > 0 {
		pause = max(pause, time.Duration(rows)*time.Second/time.Duration(rate)-took)
	}
	return pause
}

// replicaLagWatcher observes the lag of the servers in source.address, in the background so that one that does not respond
// holds nothing up. One goroutine calls its methods.
type replicaLagWatcher struct {
	primary primary.Finder

	cancel   func() // nil while it is stopped
	watchers sync.WaitGroup
	lagging  atomic.Int32
}

// start has no effect if the watch is running.
func (r *replicaLagWatcher) start(ctx context.Context) {
	if r.cancel != nil {
		return
	}
	ctx, r.cancel = context.WithCancel(ctx)
	r.watchers.Go(func() {
		servers := mysqlconn.NewRotation(r.primary.Login, r.primary.Addresses).Servers(ctx)
		if len(servers) == 1 {
			return
		}
		for _, server := range servers {
			r.watchers.Go(func() {
				for delay := time.Duration(0); backoff.Sleep(ctx, delay) == nil; delay = replicaRetryDelay {
					r.watch(ctx, server)
				}
			})
		}
	})
}

func (r *replicaLagWatcher) stop() {
	if r.cancel != nil {
		r.cancel()
		r.watchers.Wait()
		r.cancel = nil
	}
}

// watch returns at the first error. A server that is down, or hides its status from the account, does not lag.
func (r *replicaLagWatcher) watch(ctx context.Context, server mysqlconn.Login) {
	c, err := mysqlconn.Dial(ctx, server)
	if err != nil {
		return
	}
	defer c.Close()
	var counted int32
	defer func() { r.lagging.Add(-counted) }()
	for delay := time.Duration(0); backoff.Sleep(ctx, delay) == nil; delay = replicaPollInterval {
		channels, err := servercheck.Channels(c)
		if err != nil {
			return
		}
		var late int32
		for _, channel := range channels {
			lag, _ := strconv.Atoi(channel["Seconds_Behind_Source"]) // NULL while replication is stopped
			intended, _ := strconv.Atoi(channel["SQL_Delay"])
			if lag-intended >= maxReplicaLag {
				late++
			}
		}
		r.lagging.Add(late - counted)
		counted = late
	}
}
