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
	"outbox-relay/internal/table/outbox"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// pendingRows implements relay.Options.PendingRows. The sweeper reports the leftover rows of the tables that it sweeps,
// and the backlog reports those of the other tables.
type pendingRows struct {
	backlog *poll.Backlog
	sweeper *sweep.Sweeper // nil if no table has one
	rules   outbox.Rules
	age     time.Duration
}

func (r pendingRows) Recount(ctx context.Context) {
	r.backlog.Recount(ctx)
	if r.sweeper != nil {
		r.sweeper.Recount(ctx)
	}
}

func (r pendingRows) Problems(caughtUp bool) []problem.Problem {
	problems, _ := r.backlog.Stale(r.age, caughtUp, r.isSwept)
	if r.sweeper != nil {
		problems = append(problems, r.sweeper.Problems()...)
	}
	return problems
}

func (r pendingRows) measurement(caughtUp bool) problem.Measurement {
	_, m := r.backlog.Stale(r.age, caughtUp, r.isSwept)
	if r.sweeper != nil {
		m = min(m, r.sweeper.Measurement())
	}
	return m
}

func (r pendingRows) isSwept(name string) bool {
	table, err := router.ParseTableName(name)
	policy, _ := r.rules.PolicyOf(catalog.TableName(table), true)
	return err != nil || policy.Swept
}

// wireBacklog adds the backlog metrics. Without after_publish all rows stay pending, so there is nothing to measure.
// sweeper may be nil.
func wireBacklog(o *relay.Options, cfg *config.Config, sweeper *sweep.Sweeper) {
	if o.Registerer == nil || o.AfterPublish == nil {
		return
	}
	options := setup.PollOptions(cfg, o.Logger)
	options.SkipsSent = !cfg.Source.Polls()
	if sweeper != nil {
		options.Overdue = sweeper.Leftovers
	}
	backlog := poll.NewBacklog(options)
	o.Registerer.MustRegister(backlog)
	o.Monitor = func(ctx context.Context) { backlog.Run(ctx, cfg.Source.Heartbeat) }
	if !cfg.Source.Polls() {
		rows := pendingRows{backlog, sweeper, setup.MarkRules(cfg), setup.MarkingDelay + 2*cfg.Audit.Delay}
		o.PendingRows, o.Wiring.PendingRowsMeasurement = rows, rows.measurement
	}
}

// deadLetterHeartbeats is the interval at which dead letters are counted, in units of source.heartbeat.
const deadLetterHeartbeats = 6

// wireDeadLetterBacklog adds the count of waiting dead letters to Options.Monitor. A skip starts a new session, which
// looks for the topics again.
func wireDeadLetterBacklog(o *relay.Options, cfg *config.Config) {
	if o.Registerer == nil {
		return
	}
	waiting := &backlog.Backlog{
		Kafka: setup.KafkaOptions(cfg), Relay: cfg.Name, Logger: o.Logger, Commands: setup.KafkaCommands(cfg),
		Topics:    func(ctx context.Context) ([]string, error) { return setup.UsedPoisonTopics(ctx, cfg) },
		IDHeaders: setup.PlainIDHeaders(cfg),
		ParksKeys: func(topic string) bool { return slices.Contains(setup.ParkingTopics(cfg), topic) },
	}
	o.Registerer.MustRegister(waiting)
	o.DeadLetters, o.Wiring.DeadLetters = waiting, waiting
	addMonitor(o, func(ctx context.Context) {
		waiting.Run(ctx, cfg.Source.Heartbeat, deadLetterHeartbeats*cfg.Source.Heartbeat)
	})
}
