package relay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/hold"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
)

// distanceInterval is how often the distance to the oldest binlog is asked for.
const distanceInterval = 30 * time.Second

// purgeShare is the part of the retention after which a position is in danger: half of it is left for a person to act.
const purgeShare = 2

// keptState is what the source keeps of its binlog, as far as it was asked.
type keptState struct {
	o       *Options
	log     *slog.Logger
	saved   *savedState
	tracker *checkpoint.Tracker
	held    *hold.Ledger
	source  func() binlog.Status

	mu     sync.Mutex
	kept   binlog.Kept
	known  bool         // kept is of this session
	login  binlog.Login // of the server that was connected last
	server string       // its UUID
}

// retention returns how long the source keeps its binlogs, or 0 if that is unknown.
func (k *keptState) retention() time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.kept.Retention
}

// lastServer returns the login and the UUID of the server that was connected last. src is the present state.
func (k *keptState) lastServer(src binlog.Status) (login binlog.Login, uuid string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if src.Connected {
		k.login, k.server = src.Login, src.ServerUUID.String()
	}
	return k.login, k.server
}

// watchDistance asks how much binlog the source keeps before the stored position. It goes on while the session is
// halted or paused, when it matters most. The metrics are absent while they are unknown, for example without the
// privilege to list binlogs.
func (k *keptState) watchDistance(ctx context.Context, reg prometheus.Registerer) {
	if k.o.Distance == nil {
		return
	}
	distance := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "outbox_relay_binlog_distance_bytes",
		Help: "Bytes of binlog that the source keeps before the stored position.",
	})
	retention := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "outbox_relay_binlog_retention_seconds",
		Help: "How long the source keeps a closed binlog file; absent if it has no such setting or does not show it.",
	})
	shown := map[prometheus.Gauge]bool{}
	show := func(g prometheus.Gauge, v float64, want bool) {
		g.Set(v)
		switch {
		case want && !shown[g]:
			shown[g] = reg.Register(g) == nil
		case !want && shown[g]:
			reg.Unregister(g)
			shown[g] = false
		}
	}
	said := false
	for wait := time.Second; backoff.Sleep(ctx, wait) == nil; {
		kept, err := k.distance(ctx)
		wait = distanceInterval
		if err == nil && k.source().Connected { // a relay that reads is far from a purge
			wait *= 4
		}
		if errors.Is(err, errNoDistance) {
			wait = time.Second // nobody was asked
		}
		var refused *binlog.SourceError
		if errors.As(err, &refused) && !said {
			k.log.Warn("cannot read the binlog retention headroom", "err", err)
			said = true
		}
		show(distance, float64(kept.Before), err == nil)
		show(retention, kept.Retention.Seconds(), err == nil && kept.Retention > 0)
	}
}

var errNoDistance = errors.New("not known")

func (k *keptState) distance(ctx context.Context) (binlog.Kept, error) {
	k.saved.mu.Lock()
	file, pos, server := k.saved.file, k.saved.pos, k.saved.server
	k.saved.mu.Unlock()
	src := k.source()
	// A first position has no coordinates, and a stall can keep it for long. Any others show the retention.
	_, stalled := k.held.Oldest()
	borrowed := stalled && file == ""
	if borrowed {
		p := k.tracker.Position()
		file, pos, server = p.BinlogFile, p.BinlogPosition, src.ServerUUID.String()
	}
	login, at := k.lastServer(src)
	if login.Address == "" { // paused since the start: a purge comes nearer all the same
		login, at = src.Login, server
	}
	if file == "" || login.Address == "" || at != server { // after a failover the next save tells the position there
		return binlog.Kept{}, errNoDistance
	}
	kept, err := k.o.Distance(ctx, login, file, pos)
	if borrowed {
		kept.Before = 0
	}
	if err == nil {
		k.mu.Lock()
		k.kept, k.known = kept, true
		k.mu.Unlock()
	}
	return kept, err
}

// purgeNear says why the binlogs that a restart needs may soon be purged, or returns false. lag is the age of the
// position.
func (k *keptState) purgeNear(lag time.Duration) (problem.Problem, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	p := problem.New(problem.PurgeNear, "", problem.Do("let the relay catch up, or raise the retention: "+
		"binlog_expire_logs_seconds, or binlog retention hours on RDS, or expire_logs_days on MySQL 5.7"))
	switch kept := k.kept; {
	case !k.known:
	case kept.Retention > 0 && lag > kept.Retention/purgeShare:
		p.What = fmt.Sprintf("the source keeps binlogs for %s and the relay is %s behind, "+
			"so binlogs that it needs may be purged in %s",
			quote.Span(kept.Retention), quote.Span(lag), quote.Span(kept.Retention-lag))
	case kept.Oldest && kept.Purged && lag > 3*k.o.Heartbeat: // one that follows may pass through the oldest one
		p.What = fmt.Sprintf("the relay's position is in the oldest binlog that the source keeps, %s from its beginning, "+
			"so the next purge would remove it", quote.Bytes(kept.Before))
	}
	return p.Following([]problem.Code{problem.OnlyCopy, problem.BinlogPurged}, "more binlogs may soon be purged"),
		p.What != ""
}
