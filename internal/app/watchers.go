package app

import (
	"context"
	"slices"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/deadletter/backlog"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/poll"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/sweep"
	"outbox-relay/internal/status"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// backlogWatcher is a relay.Watcher that measures the pending rows for the metrics. In binlog mode it also reports
// leftover rows: the sweeper those of the tables that it sweeps, and the backlog those of the other tables.
type backlogWatcher struct {
	relay.BaseWatcher

	cfg     *config.Config
	rules   outbox.Rules
	backlog *poll.Backlog
	sweeper *sweep.Sweeper // nil if no table has one
}

func (a assembly) backlogWatcher(sweeper *sweep.Sweeper) backlogWatcher {
	options := setup.PollOptions(a.cfg, a.log)
	options.SkipsSent = !a.cfg.Source.Polls()
	if sweeper != nil {
		options.Overdue = sweeper.Leftovers
	}

	w := backlogWatcher{cfg: a.cfg, rules: setup.MarkRules(a.cfg), backlog: poll.NewBacklog(options), sweeper: sweeper}
	a.reg.MustRegister(w.backlog)
	return w
}

func (w backlogWatcher) Run(ctx context.Context) { w.backlog.Run(ctx, w.cfg.Source.Heartbeat) }

func (w backlogWatcher) Recount(ctx context.Context) {
	w.backlog.Recount(ctx)
	if w.sweeper != nil {
		w.sweeper.Recount(ctx)
	}
}

func (w backlogWatcher) Report(st *status.Status) relay.Findings {
	if w.cfg.Source.Polls() || st.Role != status.RoleActive {
		return relay.Findings{}
	}

	// Until the relay has caught up, it is normal that rows are pending.
	caughtUp := st.Ready && st.Snapshot == nil && st.LagSeconds < time.Minute.Seconds()
	found := relay.Findings{Code: problem.RowsPending}
	found.Problems, found.Measurement = w.backlog.Stale(setup.MarkingDelay+2*w.cfg.Audit.Delay, caughtUp, w.isSwept)
	if w.sweeper != nil {
		found.Measurement = min(found.Measurement, w.sweeper.Measurement())
		found.Problems = append(found.Problems, w.sweeper.Problems()...)
	}
	return found
}

func (w backlogWatcher) isSwept(name string) bool {
	table, err := router.ParseTableName(name)
	policy, _ := w.rules.PolicyOf(catalog.TableName(table), true)
	return err != nil || policy.Swept
}

// deadLetterHeartbeats is the interval at which dead letters are counted, in units of source.heartbeat.
const deadLetterHeartbeats = 6

// deadLetterWatcher implements relay.DeadLetters. A skip starts a new session, which looks for the topics again.
type deadLetterWatcher struct {
	*backlog.Backlog

	heartbeat time.Duration
}

// deadLetterWatcher returns nil for a relay that serves no status.
func (a assembly) deadLetterWatcher() relay.DeadLetters {
	if !a.servesStatus() {
		return nil
	}

	cfg := a.cfg
	waiting := &backlog.Backlog{
		Kafka: setup.KafkaOptions(cfg), Relay: cfg.Name, Logger: a.log, Commands: setup.KafkaCommands(cfg),
		Topics:    func(ctx context.Context) ([]string, error) { return setup.UsedPoisonTopics(ctx, cfg) },
		IDHeaders: setup.PlainIDHeaders(cfg),
		ParksKeys: func(topic string) bool { return slices.Contains(setup.ParkingTopics(cfg), topic) },
	}
	a.reg.MustRegister(waiting)
	return deadLetterWatcher{waiting, cfg.Source.Heartbeat}
}

func (deadLetterWatcher) Prepare(context.Context) {}

func (w deadLetterWatcher) Run(ctx context.Context) {
	w.Backlog.Run(ctx, w.heartbeat, deadLetterHeartbeats*w.heartbeat)
}

// Report lists no dead letters on a standby. An instance that is starting may become active, so it is still checking.
func (w deadLetterWatcher) Report(st *status.Status) (found relay.Findings) {
	if st.Role == status.RoleActive || st.Cause == status.CauseStarting {
		found.Code, found.Measurement = problem.DeadLetters, w.Measurement()
	}
	if st.Role == status.RoleActive {
		found.Problems = w.Problems()
	}
	return found
}
