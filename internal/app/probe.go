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
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/problem"
	"outbox-relay/relay/standby"
	"outbox-relay/router"
)

const (
	// A probe logs in again after loginHeartbeats, and at least every maxLoginAge. A kept connection would hide a secret
	// that no longer works. The permissions are tested as often.
	loginHeartbeats = 9
	maxLoginAge     = 45 * time.Second
)

// prober checks that this instance can use every server that it needs. It writes and fences nothing. Between its
// logins, a probe uses only the connections that it keeps to the needed brokers and to the checkpoint store.
type prober struct {
	cfg    *config.Config
	store  *storeWatch
	topics []string // the topics of the rules that are literal names
	watch  *conn.Watch

	loggedIn time.Time // of the last probe that logged in everywhere; zero after a failure
}

func newProber(cfg *config.Config, rules *router.Router, store *storeWatch) *prober {
	p := &prober{cfg: cfg, store: store}
	var others topicUses
	for _, use := range rules.Topics() {
		if use.Topic != "" {
			p.topics = append(p.topics, use.Topic)
		} else {
			others = append(others, use)
		}
	}
	// A standby is ready without access to a dead-letter topic, so it does not ask for one by name.
	for _, t := range cfg.Tables {
		if t.Poison.Policy == config.PolicyDeadLetter {
			others = append(others, router.TopicUse{Topic: t.Poison.Topic})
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
	if len(others) > 0 {
		p.watch.OtherTopics = others
	}
	if cfg.Checkpoint.Store == config.StoreKafka {
		p.watch.TransactionalID = cfg.Name
	}
	return p
}

// topicUses is a conn.TopicSet. The names of templated topics come from the rows, so every name that matches the
// template counts.
type topicUses []router.TopicUse

func (uses topicUses) Contains(topic string) bool {
	return slices.ContainsFunc(uses, func(use router.TopicUse) bool {
		return use.Topic == topic || use.Topic == "" && use.Matches(topic)
	})
}

// loginInterval returns how long a standby goes without a new login.
func (p *prober) loginInterval() time.Duration {
	return min(loginHeartbeats*p.cfg.Source.Heartbeat, maxLoginAge)
}

// probe tests the servers once. Calls must not overlap. The leader probes only to decide whether it yields, so
// it always dials and logs in.
func (p *prober) probe(ctx context.Context, leads bool) (err error) {
	began := time.Now()
	logsIn := leads || began.Sub(p.loggedIn) >= p.loginInterval()
	if logsIn {
		p.watch.Renew(ctx)
		p.store.renew()
	}

	// The store comes first, so that a standby which cannot reach Kafka still reports which instance is active.
	err = p.probeStore(ctx)
	p.store.current.Store(err == nil)
	if err == nil {
		err = p.probeKafka(ctx, logsIn)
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

// probeKafka tests the connections to the needed brokers. It also tests the permissions at a login, and when the
// cluster has changed.
func (p *prober) probeKafka(ctx context.Context, logsIn bool) error {
	failed, err := p.watch.Poll(ctx)
	if err != nil {
		return err
	}

	var errs []error
	for _, failure := range failed {
		errs = append(errs, failure)
	}
	err = conn.Merge(errs)
	if err == nil && (logsIn || !p.watch.Unchanged()) {
		err = p.probePermissions(ctx)
	}

	switch {
	case err == nil:
		return nil
	case errors.As(err, new(*conn.Error)):
		return standby.SomeBrokersError{Err: err}
	}
	return standby.DeniedError{Err: err, TestedEvery: p.loginInterval()}
}

// probePermissions tests Write on the literal topics, and inspects the checkpoint topic. A topic that only matches a
// template may belong to another team, so the relay may rightly lack Write there.
func (p *prober) probePermissions(ctx context.Context) error {
	if len(p.topics) > 0 {
		if err := publisher.Probe(ctx, setup.KafkaOptions(p.cfg), p.watch, p.topics); err != nil {
			return err
		}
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
	err := setup.OnSource(ctx, p.cfg, func(*binlog.Conn) error { return nil })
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
