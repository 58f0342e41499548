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
	gentleRest   = 9.0
	shortestRest = 0.1
	strainedRest = gentleRest + busyRest
	// restStep is the factor by which one batch changes that multiple.
	restStep = 4

	// A DELETE is slow if it takes slowFactor times as long as usual. Below minSlow it never is, and from maxSlow always.
	slowFactor = 4
	minSlow    = 100 * time.Millisecond
	maxSlow    = time.Second

	// maxReplicaLag is the lag from which a replica strains, beyond the delay that it is set to.
	maxReplicaLag   = 5
	replicaInterval = time.Second
	replicaRetry    = time.Minute
)

// pace decides how hard retention works on one table. The zero value is gentle.
type pace struct {
	factor float64
	usual  time.Duration // of a DELETE
}

// batchLoad is what one batch has shown.
type batchLoad struct {
	behind   bool          // expired rows are piling up
	strained bool          // the server is busy, or a replica lags
	took     time.Duration // the longest DELETE
}

// adjust shortens the rests while rows pile up and all is calm, and otherwise lengthens them.
func (p *pace) adjust(b batchLoad) {
	slowerThanUsual := p.usual > 0 && b.took > max(slowFactor*p.usual, minSlow)
	slow := slowerThanUsual || b.took >= maxSlow
	switch {
	case !b.behind: // a few rows say nothing about the time of many
	case p.usual == 0:
		p.usual = b.took
	case b.took < p.usual:
		p.usual -= (p.usual - b.took) / 8
	default: // a slowdown becomes usual only after many batches
		p.usual += (b.took - p.usual) / 256
	}
	switch {
	case b.strained:
		p.factor = strainedRest
	case slow || !b.behind:
		p.factor = min(restStep*p.restFactor(), gentleRest)
	default:
		p.factor = max(p.restFactor()/restStep, shortestRest)
	}
}

func (p *pace) restFactor() float64 { return cmp.Or(p.factor, gentleRest) }

// rest returns how long to wait after work that deleted so many rows. rate is the limit per second, or 0.
func (p *pace) rest(took time.Duration, rows, rate int) time.Duration {
	rest := min(time.Duration(float64(took)*p.restFactor()), maxRest)
	if rate > 0 {
		rest = max(rest, time.Duration(rows)*time.Second/time.Duration(rate)-took)
	}
	return rest
}

// replicaWatch observes the lag of the servers in source.address, in the background so that one that does not respond
// holds nothing up. One goroutine calls its methods.
type replicaWatch struct {
	primary primary.Finder

	cancel   func() // nil while it is stopped
	watchers sync.WaitGroup
	lagging  atomic.Int32
}

// start has no effect if the watch is running.
func (r *replicaWatch) start(ctx context.Context) {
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
				for delay := time.Duration(0); backoff.Sleep(ctx, delay) == nil; delay = replicaRetry {
					r.watch(ctx, server)
				}
			})
		}
	})
}

func (r *replicaWatch) stop() {
	if r.cancel != nil {
		r.cancel()
		r.watchers.Wait()
		r.cancel = nil
	}
}

// watch returns at the first error. A server that is down, or hides its status from the account, does not lag.
func (r *replicaWatch) watch(ctx context.Context, server mysqlconn.Login) {
	c, err := mysqlconn.Dial(ctx, server)
	if err != nil {
		return
	}
	defer c.Close()
	var counted int32
	defer func() { r.lagging.Add(-counted) }()
	for delay := time.Duration(0); backoff.Sleep(ctx, delay) == nil; delay = replicaInterval {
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
