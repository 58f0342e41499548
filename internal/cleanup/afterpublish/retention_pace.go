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

// This file sets the speed of retention. Deleting at full speed would slow the application and make replicas lag, but a
// fixed low speed might never catch up with a busy table. So after each batch, retention's scan pauses for a multiple
// of the time that the batch took, and retentionPace adapts that multiple, the pause factor.
//
// For example, a batch that took 100 ms is normally followed by a pause of 900 ms. While expired rows accumulate, the
// pause shrinks with each batch, to 225, 56, 14 and finally 10 ms. As soon as the server is busy or a replica lags, the
// pause is 1,800 ms. replicaLagWatcher measures the lag of the replicas.

const (
	// defaultPauseFactor is for normal operation, minPauseFactor for catching up, and overloadPauseFactor for a busy
	// server or a lagging replica.
	defaultPauseFactor  = 9.0
	minPauseFactor      = 0.1
	overloadPauseFactor = defaultPauseFactor + busyPauseFactor
	// pauseFactorStep is the number by which one batch multiplies or divides the pause factor.
	pauseFactorStep = 4

	// slowFactor is how many times its usual time a DELETE must exceed to be slow. It must also exceed minSlowDelete. A
	// DELETE that takes at least alwaysSlowDelete is slow whatever the usual time is.
	slowFactor       = 4
	minSlowDelete    = 100 * time.Millisecond
	alwaysSlowDelete = time.Second

	// maxReplicaLag is the lag of a replica, in seconds, at which retention slows down. A delay that is configured on the
	// replica (SQL_Delay) does not count as lag.
	maxReplicaLag       = 5
	replicaPollInterval = time.Second
	replicaRetryDelay   = time.Minute
)

// retentionPace decides how long retention pauses between the batches of one table. The zero value uses
// defaultPauseFactor.
type retentionPace struct {
	factor          float64       // the pause factor; 0 stands for defaultPauseFactor
	usualDeleteTime time.Duration // a moving average of the duration of a DELETE; 0 until it is measured
}

// batchLoad has the observations from one batch by which the pause factor is adjusted.
type batchLoad struct {
	hasBacklog    bool          // expired rows are accumulating
	isOverloaded  bool          // the server is busy, or a replica lags
	longestDelete time.Duration // the duration of the batch's slowest DELETE
}

// adjust updates the pause factor after a batch. The factor falls while there is a backlog, the DELETEs are not slow
// and the server is not overloaded. Otherwise the factor returns to the default, or jumps to overloadPauseFactor for an
// overload.
func (p *retentionPace) adjust(b batchLoad) {
	// A slow DELETE is a sign of load on the server. Until the usual time is measured, only the fixed limit applies.
	slowerThanUsual := p.usualDeleteTime > 0 && b.longestDelete > max(slowFactor*p.usualDeleteTime, minSlowDelete)
	slow := slowerThanUsual || b.longestDelete >= alwaysSlowDelete

	// Update the usual time of a DELETE. The average falls quickly but rises slowly, so that a slowdown still counts as
	// slow for many batches.
	switch {
	case !b.hasBacklog: // the batch may be small, and its time says nothing about a full batch
	case p.usualDeleteTime == 0:
		p.usualDeleteTime = b.longestDelete
	case b.longestDelete < p.usualDeleteTime:
		p.usualDeleteTime -= (p.usualDeleteTime - b.longestDelete) / 8
	default:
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

// pauseAfter returns how long to pause after work that lasted for took and deleted the given number of rows. rate is
// the configured limit in rows per second, or 0 for no limit. The pause exceeds maxPause only if that limit requires
// it.
func (p *retentionPace) pauseAfter(took time.Duration, rows, rate int) time.Duration {
	pause := min(time.Duration(float64(took)*p.pauseFactor()), maxPause)
	if rate > 0 {
		pause = max(pause, time.Duration(rows)*time.Second/time.Duration(rate)-took)
	}
	return pause
}

// replicaLagWatcher polls the replication lag of the servers in source.address. Each server is polled by its own
// goroutine, so that a server that does not respond cannot delay retention. Only one goroutine may call start and stop.
type replicaLagWatcher struct {
	primary primary.Finder // provides the addresses and the login

	cancel   func() // stops the polling; nil while the watcher is stopped
	watchers sync.WaitGroup
	lagging  atomic.Int32 // the number of replication channels, on all servers, that currently lag
}

// start begins the polling in the background. It has no effect if the watcher is already running.
func (r *replicaLagWatcher) start(ctx context.Context) {
	if r.cancel != nil {
		return
	}

	ctx, r.cancel = context.WithCancel(ctx)
	r.watchers.Go(func() {
		servers := mysqlconn.NewRotation(r.primary.Login, r.primary.Addresses).Servers(ctx)
		if len(servers) == 1 { // the only server is the primary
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

// stop ends the polling, and waits for its goroutines. The watcher can then be started again.
func (r *replicaLagWatcher) stop() {
	if r.cancel != nil {
		r.cancel()
		r.watchers.Wait()
		r.cancel = nil
	}
}

// watch polls one server and keeps r.lagging up to date, until ctx ends or an error occurs. A server that is down, or
// whose replication status the account may not read, counts as not lagging.
func (r *replicaLagWatcher) watch(ctx context.Context, server mysqlconn.Login) {
	c, err := mysqlconn.Dial(ctx, server)
	if err != nil {
		return
	}
	defer c.Close()

	var counted int32 // this server's share of r.lagging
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
