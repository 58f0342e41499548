package inbox_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/kit/inbox"
)

func Example() {
	db, drop := kittest.ExampleDB(inbox.CreateTables) // your *sql.DB
	defer drop()
	brokers, topic := kittest.ExampleTopic("event-1", "event-1", "event-2")
	ctx, stop := context.WithTimeout(context.Background(), 3*time.Minute)
	defer stop()

	consumer, err := inbox.New(inbox.Config{
		Name: "billing", DB: db, Brokers: brokers, Topics: []string{topic},
		Handler: func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
			_, err := tx.ExecContext(ctx, "INSERT INTO effects (name) VALUES (?)", m.Key)
			return err
		},
		Observe: func(m *inbox.Message, outcome inbox.Outcome, _ error) {
			fmt.Println(m.ID, outcome)
			if m.ID == "event-2" {
				stop()
			}
		},
	})
	if err != nil {
		panic(err)
	}
	if err := consumer.Run(ctx); err != nil {
		panic(err)
	}
	// Output:
	// event-1 applied
	// event-1 duplicate
	// event-2 applied
}

// event returns a record for Process.
func event(id, key, value string) *sarama.ConsumerMessage {
	return &sarama.ConsumerMessage{
		Topic: "orders", Key: []byte(key), Value: []byte(value),
		Headers: []*sarama.RecordHeader{{Key: []byte("idempotency_key"), Value: []byte(id)}},
	}
}

func Example_timeout() {
	db, drop := kittest.ExampleDB(inbox.CreateTables) // your *sql.DB
	defer drop()

	consumer, err := inbox.New(inbox.Config{
		Name: "billing", DB: db, Brokers: []string{"kafka:9092"}, Topics: []string{"orders"},
		Timeout: 10 * time.Millisecond,
		Handler: func(ctx context.Context, _ *sql.Tx, _ *inbox.Message) error {
			<-ctx.Done() // a call that hangs
			return ctx.Err()
		},
	})
	if err != nil {
		panic(err)
	}
	fmt.Println(consumer.Process(context.Background(), event("1", "42", "")))
	// Output: failed inbox: the handler exceeded Config.Timeout (10ms)
}

func Example_version() {
	db, drop := kittest.ExampleDB(inbox.CreateTables) // your *sql.DB
	defer drop()

	consumer, err := inbox.New(inbox.Config{
		Name: "search", DB: db, Brokers: []string{"kafka:9092"}, Topics: []string{"orders"},
		Handler: func(context.Context, *sql.Tx, *inbox.Message) error { return nil },
		Version: func(m *inbox.Message) (string, int64, error) {
			version, err := strconv.ParseInt(string(m.Value), 10, 64)
			return "order/" + string(m.Key), version, inbox.Permanent(err)
		},
	})
	if err != nil {
		panic(err)
	}
	for _, version := range []string{"3", "2", "4"} {
		fmt.Println(consumer.Process(context.Background(), event("edit-"+version, "42", version)))
	}
	// Output:
	// applied <nil>
	// stale <nil>
	// applied <nil>
}

// A dead letter holds back its key. The operator lists it and discards it, and a redrive applies what was parked.
func Example_parking() {
	db, drop := kittest.ExampleDB(inbox.CreateTables) // your *sql.DB
	defer drop()
	brokers, topic := kittest.ExampleKey("order-42", "created", "edited")
	running, stop := context.WithTimeout(context.Background(), 3*time.Minute)
	defer stop()

	consumer, err := inbox.New(inbox.Config{
		Name: "mailer", DB: db, Brokers: brokers, Topics: []string{topic},
		Handler: func(_ context.Context, _ *sql.Tx, m *inbox.Message) error {
			if m.ID == "created" {
				return inbox.Permanent(errors.New("invalid address"))
			}
			fmt.Println("applying", m.ID)
			return nil
		},
		Observe: func(_ *inbox.Message, outcome inbox.Outcome, _ error) {
			if outcome == inbox.Parked {
				stop()
			}
		},
	})
	if err != nil {
		panic(err)
	}
	if err := consumer.Run(running); err != nil {
		panic(err)
	}
	ctx := context.Background()
	for letter, err := range consumer.ListDeadLetters(ctx) {
		if err != nil {
			panic(err)
		}
		fmt.Printf("%s: %s\n", letter.Message.ID, letter.Error)
		if !letter.Parked {
			fmt.Println(consumer.Discard(ctx, letter.ID))
		}
	}
	fmt.Println(consumer.Redrive(ctx))
	// Output:
	// created: invalid address
	// 1 <nil>
	// edited: parked behind an earlier dead letter of this key
	// applying edited
	// {1 0} <nil>
}
