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
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay/hold"
)

// MySQL purges old binlogs whether or not the relay has read them. If it purges the binlog at the checkpoint's
// position, a restart cannot read the rows after the checkpoint. This file warns before that happens. The "headroom" is
// the margin that remains. Retention.Distance queries it for a binlog file and offset, and returns a binlog.Kept:
//   - Before: how many bytes of binlog the source keeps before the position, or -1 if only Retention is known.
//   - Retention: how long the source keeps a closed binlog file, or 0 if it has no such limit or does not show it.
//   - Oldest: the position is in the oldest of several files, so the next purge removes it.
//   - Purged: the source has purged binlogs before. It does not mean that the position is purged. Distance fails then.
//
// Each session runs a headroomWatch, which queries the headroom periodically and exports it as metrics. Relay.Status
// calls purgeNearProblem. For example, with a retention of 24 hours, it reports a relay that is 13 hours behind.

// headroomInterval is how often the headroom is queried while the relay is not connected to the source, or after a
// failed query. Otherwise the interval is four times as long.
const headroomInterval = 30 * time.Second

// purgeWarningDivisor sets the lag at which the relay warns: the retention divided by this number. Half of the
// retention then remains for an operator to act.
const purgeWarningDivisor = 2

// headroomWatch queries the headroom, and keeps the latest result.
type headroomWatch struct {
	opts         *Options
	log          *slog.Logger
	saved        *savedState         // describes the stored checkpoint
	tracker      *checkpoint.Tracker // has the position up to which rows are acknowledged or held
	held         *hold.Ledger        // has the held rows of stalled topics
	sourceStatus func() binlog.Status

	mu          sync.Mutex      // guards the fields below
	kept        binlog.Kept     // the result of the last successful query
	keptIsKnown bool            // whether a query has succeeded in this session
	login       mysqlconn.Login // the address and credentials of the server that was connected last
	serverUUID  string          // the UUID of that server
}

// retention returns how long the source keeps its binlogs, or 0 if that is unknown.
func (w *headroomWatch) retention() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.kept.Retention
}

// isKnown reports whether a query has succeeded in this session. It is safe for concurrent use.
func (w *headroomWatch) isKnown() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.keptIsKnown
}

// rememberServer remembers the server in src, the binlog reader's current status, if the reader is connected. It
// returns the login and the UUID of the server that was connected last. The results are empty if no call in this
// session has seen the reader connected.
func (w *headroomWatch) rememberServer(src binlog.Status) (login mysqlconn.Login, uuid string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if src.Connected {
		w.login, w.serverUUID = src.Login, src.ServerUUID.String()
	}
	return w.login, w.serverUUID
}

// run queries the headroom and updates the metrics until ctx ends. It continues while the session is halted or paused,
// because a purge is most dangerous then. A metric is absent while its value is unknown, for example if the account may
// not list the binlogs.
func (w *headroomWatch) run(ctx context.Context, reg prometheus.Registerer) {
	if w.opts.polls() { // polling needs no binlog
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

	// show sets a gauge, and registers or unregisters it so that it is exported only if want is true.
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
		if err == nil && w.sourceStatus().Connected { // a relay that is reading is far from a purge
			wait *= 4
		}
		if errors.Is(err, errHeadroomUnknown) {
			wait = time.Second // no query was sent, so an early retry costs nothing
		}

		// A SourceError, such as a missing privilege, needs an operator, so it is logged once. Other errors are only retried.
		if errors.As(err, new(*binlog.SourceError)) && !warned {
			w.log.Warn("cannot read the binlog retention headroom", "err", err)
			warned = true
		}

		show(distance, float64(kept.Before), err == nil && kept.Before >= 0)
		show(retention, kept.Retention.Seconds(), err == nil && kept.Retention > 0)
	}
}

// errHeadroomUnknown means that the headroom cannot be queried yet, because the server or the position on it is
// unknown.
var errHeadroomUnknown = errors.New("not known")

// queryHeadroom asks the source for the headroom of the stored checkpoint, and stores the result in w.kept. A restart
// reads from that checkpoint, whereas the tracker may be further ahead. After an error, w.kept keeps its old value, so
// purgeNearProblem continues to use the last known headroom.
func (w *headroomWatch) queryHeadroom(ctx context.Context) (binlog.Kept, error) {
	w.saved.mu.Lock()
	at, posUUID := w.saved.place(), w.saved.server
	w.saved.mu.Unlock()
	src := w.sourceStatus()

	// The first checkpoint has no binlog file and offset, and a stall can keep that checkpoint for a long time. So if rows
	// are held, which held.Oldest reports, the tracker's position serves to find out the retention. Its distance from the
	// oldest binlog is not the checkpoint's distance, so Before is set to 0 below. The fields Oldest and Purged are kept
	// as they are, so Oldest then describes the tracker's position.
	_, stalled := w.held.Oldest()
	usesTrackerPosition := stalled && at.File == ""
	if usesTrackerPosition {
		p := w.tracker.Position()
		at.File, at.Position, posUUID = p.BinlogFile, p.BinlogPosition, src.ServerUUID.String()
	}

	// posUUID identifies the server that the position belongs to, and loginUUID the server that login leads to. If the
	// reader has never connected, the login that it has tried is assumed to lead to the position's server.
	login, loginUUID := w.rememberServer(src)
	if login.Address == "" {
		login, loginUUID = src.Login, posUUID
	}
	// A file and an offset are valid only on their own server. After a failover, wait for the next checkpoint. A session
	// that began with a pause or a snapshot has no login and gets no such checkpoint, but MySQL still purges.
	if login.Address != "" && (at.File == "" || loginUUID != posUUID) {
		return binlog.Kept{}, errHeadroomUnknown
	}

	kept, err := w.opts.binlog().Distance(ctx, login, at)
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

// purgeNearProblem returns a problem and true if MySQL may soon purge binlogs that a restart would need. If the second
// result is false, the problem has no text and must be ignored. lag is the age of the checkpoint's position. The caller
// includes the age of the oldest held row, and uses the age of a running snapshot, which leaves the binlog unread.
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
	case kept.Oldest && kept.Purged && lag > 3*w.opts.Heartbeat:
		// The next purge would remove the position, and this server is known to purge. A relay that keeps up may also be in
		// the oldest file for a moment, so the lag must be more than a few heartbeats too.
		p.What = fmt.Sprintf("the relay's position is in the oldest binlog that the source keeps, %s from its beginning, "+
			"so the next purge would remove it", quote.Bytes(kept.Before))
	}

	// If needed binlogs are already purged, this problem is shown as an effect of that one.
	return p.Following([]problem.Code{problem.OnlyCopy, problem.BinlogPurged}, "more binlogs may soon be purged"),
		p.What != ""
}
