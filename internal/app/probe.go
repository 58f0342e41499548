package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/kafkastore"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/problem"
	"outbox-relay/relay/kafka"
	"outbox-relay/router"
)

const (
	// A probe logs in again after loginHeartbeats, and at least every maxLoginAge. A kept connection would hide a secret
	// that no longer works.
	loginHeartbeats = 9
	maxLoginAge     = 45 * time.Second
)

// prober checks that this instance can use every server that it needs. It writes and fences nothing. Between its
// logins, a probe costs Kafka and the checkpoint store one request each, on kept connections.
type prober struct {
	cfg     *config.Config
	store   *storeWatch
	leads   func() bool // whether this instance holds the lease
	topics  []string    // that the rules name
	watched []string    // never empty

	watch    *conn.Watch // nil before the first probe
	loggedIn time.Time   // of the last probe that logged in everywhere; zero after a failure
}

func newProber(cfg *config.Config, rules *router.Router, store *storeWatch, leads func() bool) *prober {
	p := &prober{cfg: cfg, store: store, leads: leads}
	for _, use := range rules.Topics() {
		if use.Topic != "" {
			p.topics = append(p.topics, use.Topic)
		}
	}
	p.watched = p.topics
	switch {
	case cfg.Checkpoint.Store == config.StoreKafka:
		p.watched = append(slices.Clone(p.topics), cfg.Checkpoint.Topic)
	case len(p.topics) == 0: // an empty list would mean all topics, and a denied name would fill the broker's audit log
		p.watched = []string{setup.PermittedTopic(cfg)}
	}
	return p
}

// probe implements relay.Options.Probe. Calls must not overlap. The leader probes only to decide whether it yields, so
// it always logs in.
func (p *prober) probe(ctx context.Context) (err error) {
	began := time.Now()
	logsIn := p.leads() || began.Sub(p.loggedIn) >= min(loginHeartbeats*p.cfg.Source.Heartbeat, maxLoginAge)
	if logsIn {
		p.watch.Renew(ctx)
		p.store.renew()
	}
	err = p.probeKafka(ctx)
	if err == nil && logsIn {
		err = p.logIn(ctx)
	}
	if err == nil {
		err = p.probeStore(ctx)
	}
	p.store.current.Store(err == nil)
	switch {
	case err != nil:
		p.loggedIn = time.Time{}
	case logsIn:
		p.loggedIn = began
	}
	return err
}

// probeKafka connects to the topics' leaders and inspects the checkpoint topic, unless the cluster is unchanged.
func (p *prober) probeKafka(ctx context.Context) error {
	if p.watch.Unchanged() {
		return nil
	}
	if err := kafka.Probe(ctx, setup.KafkaOptions(p.cfg), p.topics); err != nil {
		return err
	}
	if store := setup.CheckpointTopic(p.cfg); store != nil {
		found, err := kafkastore.Inspect(ctx, *store)
		if err == nil {
			err = errors.Join(found.Topic, found.ID)
		}
		if err != nil {
			return err
		}
	}
	p.watch = conn.StartWatch(ctx, setup.KafkaConn(p.cfg), p.watched, 2*maxLoginAge)
	return nil
}

func (p *prober) probeStore(ctx context.Context) error {
	if p.cfg.Checkpoint.Store == config.StoreKafka {
		return nil
	}
	if _, err := p.store.read(ctx); err != nil && !errors.Is(err, checkpoint.ErrNotFound) {
		if p.storesOnSource() { // a failed login there has the better advice
			return cmp.Or(p.logInToSource(ctx), err)
		}
		return err
	}
	return nil
}

func (p *prober) storesOnSource() bool {
	return p.cfg.Checkpoint.Store == config.StoreMySQL && len(p.cfg.Checkpoint.Addresses) == 0
}

func (p *prober) logInToSource(ctx context.Context) error {
	err := setup.OnSource(ctx, p.cfg, func(*binlog.Conn, binlog.Login) error { return nil })
	if err == nil {
		return nil
	}

	if errors.Is(ctx.Err(), context.DeadlineExceeded) { // err says only "context deadline exceeded"
		err = fmt.Errorf("MySQL at %s does not answer in time", strings.Join(p.cfg.Source.Addresses, ", "))
	}
	return problem.CodedError{Code: problem.MySQLUnavailable, Err: err}
}

// logIn tries the source and Schema Registry, to which no connection is kept.
func (p *prober) logIn(ctx context.Context) error {
	if !p.storesOnSource() { // such a store logs in with the same account
		if err := p.logInToSource(ctx); err != nil {
			return err
		}
	}
	if slices.ContainsFunc(p.cfg.Tables, setup.HasSchema) {
		if err := setup.RegistryClient(p.cfg).Ping(ctx); err != nil {
			return problem.CodedError{Code: problem.StandbyUnfit, Err: err}
		}
	}
	return nil
}
