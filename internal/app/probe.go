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
	"outbox-relay/internal/wiring"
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
// logins, a probe costs each broker and the checkpoint store one request, on kept connections.
type prober struct {
	cfg    *config.Config
	store  *storeWatch
	leads  func() bool // whether this instance holds the lease
	uses   []router.TopicUse
	topics []string // those of uses that are literal names
	watch  *conn.Watch

	loggedIn time.Time // of the last probe that logged in everywhere; zero after a failure
}

func newProber(cfg *config.Config, rules *router.Router, store *storeWatch, leads func() bool) *prober {
	p := &prober{cfg: cfg, store: store, leads: leads, uses: rules.Topics()}
	for _, use := range p.uses {
		if use.Topic != "" {
			p.topics = append(p.topics, use.Topic)
		}
	}

	watched := p.topics
	switch {
	case cfg.Checkpoint.Store == config.StoreKafka:
		watched = append(slices.Clone(p.topics), cfg.Checkpoint.Topic)
	case len(p.topics) == 0: // an empty list would mean all topics, and a denied name would fill the broker's audit log
		watched = []string{setup.PermittedTopic(cfg)}
	}
	p.watch = conn.StartWatch(context.Background(), setup.KafkaConn(cfg), watched, 2*maxLoginAge)
	return p
}

// probe implements relay.Options.Probe. Calls must not overlap. The leader probes only to decide whether it yields, so
// it always dials and logs in.
func (p *prober) probe(ctx context.Context) (err error) {
	began := time.Now()
	logsIn := p.leads() || began.Sub(p.loggedIn) >= min(loginHeartbeats*p.cfg.Source.Heartbeat, maxLoginAge)
	if logsIn {
		p.watch.Renew(ctx)
		p.store.renew()
	}

	// The store comes first, so that a standby which cannot reach Kafka still reports which instance is active.
	err = p.probeStore(ctx)
	p.store.current.Store(err == nil)
	if err == nil {
		err = p.probeKafka(ctx)
	}
	if err == nil && logsIn {
		err = p.logIn(ctx)
	}

	switch {
	case err != nil:
		p.loggedIn = time.Time{}
	case logsIn:
		p.loggedIn = began
	}
	return err
}

// probeKafka tests the connections to the brokers. It also tests the permissions, unless a standby has passed that test
// and the cluster has not changed since.
func (p *prober) probeKafka(ctx context.Context) error {
	failed, err := p.watch.Poll(ctx)
	if err != nil {
		return err
	}

	err = p.ofNeededBrokers(ctx, failed)
	if err == nil && (!p.watch.Unchanged() || p.leads() || p.loggedIn.IsZero()) {
		err = p.probePermissions(ctx)
	}
	if errors.As(err, new(*conn.Error)) {
		return wiring.SomeBrokersError{Err: err}
	}
	return err
}

// ofNeededBrokers returns the errors of those failed brokers that this instance needs in order to publish, or nil.
func (p *prober) ofNeededBrokers(ctx context.Context, failed conn.Failures) error {
	if len(failed) == 0 {
		return nil
	}

	var transactionalID string
	if p.cfg.Checkpoint.Store == config.StoreKafka {
		transactionalID = p.cfg.Name
	}
	needed, err := p.watch.Needed(ctx, p.writes, transactionalID)

	var errs []error
	for addr, failure := range failed {
		if err != nil || slices.Contains(needed, addr) { // without the metadata, any broker may be needed
			errs = append(errs, failure)
		}
	}
	return conn.Merge(errs)
}

// writes reports whether the relay may write to a topic. The names of templated topics come from the rows, so every
// name that matches the template counts.
func (p *prober) writes(topic string) bool {
	takesDeadLetters := func(t config.Table) bool {
		return t.Poison.Policy == config.PolicyDeadLetter && t.Poison.Topic == topic
	}
	return slices.ContainsFunc(p.uses, func(use router.TopicUse) bool { return use.Matches(topic) }) ||
		slices.ContainsFunc(p.cfg.Tables, takesDeadLetters) ||
		p.cfg.Checkpoint.Store == config.StoreKafka && topic == p.cfg.Checkpoint.Topic
}

// probePermissions tests Write on the literal topics, and inspects the checkpoint topic. A topic that only matches a
// template may belong to another team, so the relay may rightly lack Write there.
func (p *prober) probePermissions(ctx context.Context) error {
	if err := kafka.Probe(ctx, setup.KafkaOptions(p.cfg), p.topics); err != nil {
		return err
	}

	store := setup.CheckpointTopic(p.cfg)
	if store == nil {
		return nil
	}
	found, err := kafkastore.Inspect(ctx, *store)
	if err != nil {
		return err
	}
	return errors.Join(found.Topic, found.ID)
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
