package shop

import (
	"context"
	"database/sql"
	"encoding/json"
	"net/http"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/kit/inbox"
	"outbox-relay/kit/saga"
)

func (s *service) setUpConsumer() error {
	config := s.consumerConfig(s.dispatch)
	if s.Role == Shipping { // it keeps copies of orders
		config.Version = orderVersion
	}
	s.pruners = append(s.pruners, func(ctx context.Context, age time.Duration) (int64, error) {
		return saga.PruneBarriers(ctx, s.db, age)
	})
	return s.consume(config)
}

func (s *service) consumerConfig(handler inbox.Handler) inbox.Config {
	kafka := sarama.NewConfig()
	if !s.Temporary { // a static member gets its partitions back right after a crash
		kafka.Consumer.Group.InstanceId = string(s.Role) + "-1"
	}
	kafka.Consumer.Group.Session.Timeout = 45 * time.Second
	kafka.Consumer.Offsets.AutoCommit.Interval = 200 * time.Millisecond
	kafka.Consumer.MaxWaitTime = 100 * time.Millisecond // commits share a connection with fetches
	return inbox.Config{
		Name: string(s.Role), DB: s.db, Brokers: s.Brokers, Topics: []string{s.Role.Topic()},
		Kafka: kafka, Runner: s.runner, Handler: s.traceMessages(handler), Backoff: 40 * time.Millisecond,
		Observe: func(_ *inbox.Message, outcome inbox.Outcome, _ error) {
			if outcome == inbox.Applied {
				s.crashAt(BeforeOffset)
			}
		},
	}
}

func (s *service) consume(config inbox.Config) error {
	consumer, err := inbox.New(config)
	if err != nil {
		return err
	}
	s.metrics.kit.Consumers = append(s.metrics.kit.Consumers, consumer)
	s.pruners = append(s.pruners, consumer.Prune)
	s.workers = append(s.workers, consumer.Run)
	s.mux.Handle("POST /redrive", endpoint(func(_ http.Header, r *http.Request) (int, any, error) {
		result, err := consumer.Redrive(r.Context())
		return http.StatusOK, map[string]int{"resolved": result.Resolved, "failed": result.Failed}, err
	}))
	return nil
}

// dispatch passes every other type to the participant, which also replies to the commands of steps that it lacks.
func (s *service) dispatch(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
	handle, ok := s.handlers[m.Type]
	if !ok {
		handle = saga.Participant{Outbox: s.outbox, Operations: s.operations}.Handle
	}
	return handle(ctx, tx, m)
}

// action is one piece of business logic, shared by the saga and the choreography.
type action func(context.Context, *sql.Tx, Order) error

// refusal is a business outcome, such as a declined card. An action refuses before it writes anything.
type refusal string

func (r refusal) Error() string { return string(r) }

func (a action) apply(ctx context.Context, tx *sql.Tx, payload []byte) error {
	var order Order
	if err := json.Unmarshal(payload, &order); err != nil {
		return inbox.Permanent(err)
	}
	return a(ctx, tx, order)
}

// on runs an action for each event of a type.
func (s *service) on(eventType string, act action) {
	s.handlers[eventType] = func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		return act.apply(ctx, tx, m.Value)
	}
}

// record adds a business effect to the service's ledger.
func record(ctx context.Context, tx *sql.Tx, orderID, effect string, cents int64) error {
	_, err := tx.ExecContext(ctx, "INSERT INTO ledger (order_id, effect, cents) VALUES (?, ?, ?)", orderID, effect, cents)
	return err
}
