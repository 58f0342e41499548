package app

import (
	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/kafkastore"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/app/start"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/sink"
	"outbox-relay/relay"
)

// kafkaTarget returns the target of a run that publishes to Kafka, and the watchers of its rows.
func (a assembly) kafkaTarget() (relay.Target, []relay.Watcher) {
	cfg, cluster := a.cfg, setup.ClusterOf(a.cfg)
	letters := a.deadLetterWatcher()
	marking := a.marking()
	sweeper := a.sweeper(marking, letters)
	if sweeper != nil {
		marking.Sweep = sweeper.Run
	}

	t := relay.Target{
		Output: kafkaOutput{a}, Type: string(a.flags.Sink), Brokers: cfg.Kafka.Brokers,
		StoreInKafka: cfg.Checkpoint.Store == config.StoreKafka, WatchSink: true,

		Reviewer:         start.Reviewer{Config: cfg, Flags: a.flags},
		Gaps:             inspect.Gaps{Config: cfg, Flags: a.flags, Log: a.log},
		Cluster:          kafkaCluster{&cluster.Topics, cluster, cfg},
		DeadLetterTopics: setup.PoisonTopicCheck{Config: cfg},
		DeadLetters:      letters,

		Audit:        a.audit(),
		AfterPublish: marking,
		Isolation:    isolationOptions(cfg),
		RuleHistory:  inspect.RuleHistory(cfg),
		Corrections:  inspect.NewVersionReader(cfg),
	}
	if a.flags.Tracer != nil {
		t.Trace = a.flags.Tracer.Sampler().Sample
	}

	// Without after_publish all rows stay pending, so there is no backlog to measure.
	var watchers []relay.Watcher
	if a.servesStatus() && marking != nil {
		watchers = append(watchers, a.backlogWatcher(sweeper))
	}
	return t, watchers
}

// kafkaOutput implements relay.Output.
type kafkaOutput struct{ assembly }

func (o kafkaOutput) OpenStore() (checkpoint.Store, error) {
	if o.cfg.Source.Polls() && !setup.WritesRows(setup.MarkRules(o.cfg)) { // no row is marked, so there is no progress
		return modeStore{&memoryStore{name: o.cfg.Name}, o.cfg, o.flags}, nil
	}

	store, err := setup.OpenStore(o.cfg, o.log)
	if err != nil {
		return nil, err
	}
	return modeStore{store, o.cfg, o.flags}, nil
}

func (o kafkaOutput) OpenSink(store checkpoint.Store, hooks sink.Hooks, reg prometheus.Registerer) (sink.Sink, error) {
	cfg, options := o.cfg, setup.KafkaOptions(o.cfg)
	options.Parking, options.Cluster = setup.ParkingOf(cfg), setup.ClusterOf(cfg)
	options.Logger, options.Registerer = o.log, reg
	if o.flags.Tracer != nil {
		options.Observer = o.flags.Tracer.Observer(cfg.Name)
	}
	if setup.Points != nil {
		options.Step = func(step string) { setup.Points(relay.Point(step)) }
	}

	// The records and the checkpoint must be in one Kafka transaction, so the sink uses the store's transactional.id.
	if k, ok := store.(modeStore).Store.(*kafkastore.Store); ok && cfg.Kafka.Delivery == config.DeliveryExactlyOnce {
		options.Coordinator = k.Coordinator()
		return publisher.NewTransactional(options, hooks, cfg.Name, cfg.Checkpoint.Topic)
	}
	return publisher.New(options, hooks)
}

// kafkaCluster implements relay.Cluster.
type kafkaCluster struct {
	*conn.TopicIDs

	identity *conn.Identity
	cfg      *config.Config
}

func (k kafkaCluster) ID() string { return k.identity.ID() }

func (k kafkaCluster) RulePeriods(c *checkpoint.Checkpoint) []cleanup.RulePeriod {
	return setup.Eras(k.cfg, c)
}
