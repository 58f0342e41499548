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

// headroomInterval is how often the distance to the oldest binlog is asked for.
const headroomInterval = 30 * time.Second

// purgeWarningDivisor is the part of the retention after which a position is in danger: half of it is left for a person to act.
const purgeWarningDivisor = 2

// headroomWatch is what the source keeps of its binlog, as far as it was asked.
type headroomWatch struct {
	o            *Options
	log          *slog.Logger
	saved        *savedState
	tracker      *checkpoint.Tracker
	held         *hold.Ledger
	sourceStatus func() binlog.Status

	mu          sync.Mutex
	kept        binlog.Kept
	keptIsKnown bool         // kept is of this session
	login       binlog.Login // of the server that was connected last
	serverUUID  string       // its UUID
}

// retention returns how long the source keeps its binlogs, or 0 if that is unknown.
func (w *headroomWatch) retention() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.kept.Retention
}

// lastServer returns the login and the UUID of the server that was connected last. src is the present state.
func (w *headroomWatch) lastServer(src binlog.Status) (login binlog.Login, uuid string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if src.Connected {
		w.login, w.serverUUID = src.Login, src.ServerUUID.String()
	}
	return w.login, w.serverUUID
}

// run asks how much binlog the source keeps before the stored position. It goes on while the session is
// halted or paused, when it matters most. The metrics are absent while they are unknown, for example without the
// privilege to list binlogs.
func (w *headroomWatch) run(ctx context.Context, reg prometheus.Registerer) {
	if w.o.Distance == nil {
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
	warned := false
	for wait := time.Second; backoff.Sleep(ctx, wait) == nil; {
		kept, err := w.queryHeadroom(ctx)
		wait = headroomInterval
		if err == nil && w.sourceStatus().Connected { // a relay that reads is far from a purge
			wait *= 4
		}
		if errors.Is(err, errHeadroomUnknown) {
			wait = time.Second // nobody was asked
		}
		var refused *binlog.SourceError
		if errors.As(err, &refused) && !warned {
			w.log.Warn("cannot read the binlog retention headroom", "err", err)
			warned = true
		}
		show(distance, float64(kept.Before), err == nil)
		show(retention, kept.Retention.Seconds(), err == nil && kept.Retention > 0)
	}
}

var errHeadroomUnknown = errors.New("not known")

func (w *headroomWatch) queryHeadroom(ctx context.Context) (binlog.Kept, error) {
	w.saved.mu.Lock()
	file, pos, server := w.saved.file, w.saved.pos, w.saved.server
	w.saved.mu.Unlock()
	src := w.sourceStatus()
	// A first position has no coordinates, and a stall can keep it for long. Any others show the retention.
	_, stalled := w.held.Oldest()
	usesTrackerPosition := stalled && file == ""
	if usesTrackerPosition {
		p := w.tracker.Position()
		file, pos, server = p.BinlogFile, p.BinlogPosition, src.ServerUUID.String()
	}
	login, at := w.lastServer(src)
	if login.Address == "" { // paused since the start: a purge comes nearer all the same
		login, at = src.Login, server
	}
	if file == "" || login.Address == "" || at != server { // after a failover the next save tells the position there
		return binlog.Kept{}, errHeadroomUnknown
	}
	kept, err := w.o.Distance(ctx, login, file, pos)
	if usesTrackerPosition {
		kept.Before = 0
	}
	if err == nil {
		w.mu.Lock()
		w.kept, w.keptIsKnown = kept, true
		w.mu.Unlock()
	}
	return kept, err
}

// purgeNearProblem says why the binlogs that a restart needs may soon be purged, or returns false. lag is the age of the
// position.
func (w *headroomWatch) purgeNearProblem(lag time.Duration) (problem.Problem, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	p := problem.New(problem.PurgeNear, "", problem.Do("let the relay catch up, or raise the retention: "+
		"binlog_expire_logs_seconds, or binlog retention hours on RDS, or expire_logs_days on MySQL 5.7"))
	switch kept := w.kept; {
	case !w.keptIsKnown:
	case kept.Retention > 0 && lag > kept.Retention/purgeWarningDivisor:
		p.What = fmt.Sprintf("the source keeps binlogs for %s and the relay is %s behind, "+
			"so binlogs that it needs may be purged in %s",
			quote.Span(kept.Retention), quote.Span(lag), quote.Span(kept.Retention-lag))
	case kept.Oldest && kept.Purged && lag > 3*w.o.Heartbeat: // one that follows may pass through the oldest one
		p.What = fmt.Sprintf("the relay's position is in the oldest binlog that the source keeps, %s from its beginning, "+
			"so the next purge would remove it", quote.Bytes(kept.Before))
	}
	return p.Following([]problem.Code{problem.OnlyCopy, problem.BinlogPurged}, "more binlogs may soon be purged"),
		p.What != ""
}
