// Package watermill_test replaces a running forwarder of Watermill by the relay, as docs/adopt/frameworks.md says.
package watermill_test

import (
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	watermillsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"

	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
	"outbox-relay/router"
)

const forwarderTopic = "forwarder_topic" // Watermill's default

var logger = watermill.NopLogger{}

func TestATakeoverFromTheForwarder(t *testing.T) {
	byOrder := func(_ string, m *message.Message) (string, error) { return m.Metadata.Get("order_id"), nil }
	t.Run("the default marshaler", func(t *testing.T) { newShop(t, false).takeOver(kafka.DefaultMarshaler{}) })
	t.Run("a partitioning marshaler", func(t *testing.T) {
		newShop(t, true).takeOver(kafka.NewWithPartitioningMarshaler(byOrder))
	})
}

// shop is an application that publishes through the forwarder.
type shop struct {
	t             *testing.T
	m             *sandbox.MySQL
	k             *sandbox.Kafka
	db            *sql.DB
	database, dir string
	topics        []string
	keyed         bool

	written map[string]string // the record of each message's UUID, without its partition
}

func newShop(t *testing.T, keyed bool) *shop {
	s := &shop{t: t, m: sandbox.SharedMySQL(t), k: sandbox.SharedKafka(t), dir: t.TempDir(), keyed: keyed}
	s.database, s.written = s.m.NewDatabase(t), map[string]string{}
	s.db = s.m.DB(t, s.database)
	s.topics = []string{s.k.NewTopic(t, 6, nil), s.k.NewTopic(t, 3, nil)}
	return s
}

func (s *shop) takeOver(marshaler kafka.Marshaler) {
	t := s.t
	stopForwarder := s.forward(marshaler)
	stopWriter := s.write()
	sandbox.Eventually(t, "the forwarder has sent some messages", func() bool { return len(s.records()) >= 150 })

	table, topics := s.database+".watermill_"+forwarderTopic, strings.Join(s.topics, ",")
	servers := []string{"--mysql", "mysql://relay@" + s.m.Addr(), "--brokers", s.k.Addrs()[0], "--topics", topics}
	s.run(0, append([]string{"watch", table}, servers...)...)
	s.configure(append([]string{"init", table}, servers...))
	if out, _ := s.run(0, "check", "--topics", topics); !strings.Contains(out, "100 of 100 recent rows give the same") {
		t.Error(out)
	}
	stopForwarder()
	s.run(0, "run", "--until-caught-up")
	stopWriter()
	s.run(0, "run", "--until-caught-up")
	s.compare()
}

// configure saves the file of init.
func (s *shop) configure(init []string) {
	file, said := s.run(0, init...)
	s.t.Log(file, said)
	sandbox.Require(s.t, os.WriteFile(filepath.Join(s.dir, "outbox-relay.yaml"), []byte(file), 0o600))
}

func (s *shop) run(code int, args ...string) (stdout, stderr string) {
	s.t.Helper()
	binary, err := sandbox.Relay(s.t.Context(), sandbox.Build{})
	sandbox.Require(s.t, err)
	var out, said strings.Builder
	cmd := exec.CommandContext(s.t.Context(), binary, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = s.dir, &out, &said
	cmd.Env = []string{"MYSQL_PASSWORD=relay", "OUTBOX_RELAY__HTTP__ADDRESS=127.0.0.1:0"}
	if err := cmd.Run(); cmd.ProcessState.ExitCode() != code {
		s.t.Fatalf("%s: %v\n%s%s", args, err, &out, &said)
	}
	return out.String(), said.String()
}

func (s *shop) forward(marshaler kafka.Marshaler) (stop func()) {
	subscriber, err := watermillsql.NewSubscriber(watermillsql.BeginnerFromStdSQL(s.db), watermillsql.SubscriberConfig{
		SchemaAdapter: watermillsql.DefaultMySQLSchema{}, OffsetsAdapter: watermillsql.DefaultMySQLOffsetsAdapter{},
		InitializeSchema: true,
	}, logger)
	sandbox.Require(s.t, err)
	publisher, err := kafka.NewPublisher(kafka.PublisherConfig{Brokers: s.k.Addrs(), Marshaler: marshaler}, logger)
	sandbox.Require(s.t, err)
	f, err := forwarder.NewForwarder(subscriber, publisher, logger, forwarder.Config{})
	sandbox.Require(s.t, err)
	ended := make(chan error, 1)
	go func() { ended <- f.Run(s.t.Context()) }()
	select {
	case <-f.Running():
	case err := <-ended:
		s.t.Fatal(err)
	}
	stop = sync.OnceFunc(func() {
		// The manual lets the old sender publish the rows from before init.
		var last, acked int
		sandbox.Require(s.t, s.db.QueryRow("SELECT MAX(`offset`) FROM watermill_"+forwarderTopic).Scan(&last))
		sandbox.Eventually(s.t, "the forwarder has caught up", func() bool {
			err := s.db.QueryRow("SELECT offset_acked FROM watermill_offsets_" + forwarderTopic).Scan(&acked)
			return err == nil && acked >= last
		})
		sandbox.Require(s.t, f.Close())
		sandbox.Require(s.t, <-ended)
		sandbox.Require(s.t, publisher.Close())
	})
	return stop
}

// write commits messages until stop is called, and rolls others back.
func (s *shop) write() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var writer sync.WaitGroup
	writer.Go(func() {
		for n := 0; backoff.Sleep(ctx, 10*time.Millisecond) == nil; n++ {
			if err := s.publish(n); err != nil {
				s.t.Error(err)
				return
			}
		}
	})
	stop = func() {
		cancel()
		writer.Wait()
	}
	s.t.Cleanup(stop)
	return stop
}

func (s *shop) publish(n int) error {
	tx, err := s.db.Begin()
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // fails after the commit
	outbox, err := watermillsql.NewPublisher(watermillsql.TxFromStdSQL(tx),
		watermillsql.PublisherConfig{SchemaAdapter: watermillsql.DefaultMySQLSchema{}}, logger)
	if err != nil {
		return err
	}
	payloads := [][]byte{fmt.Appendf(nil, `{"n":%d,"note":"<é>"}`, n), {0, 0xff, byte(n)}, nil, {}, []byte("text")}
	m, topic := message.NewMessage(watermill.NewUUID(), payloads[n%len(payloads)]), s.topics[n%len(s.topics)]
	order := fmt.Sprint("order-", n%37)
	m.Metadata.Set("order_id", order)
	if err := forwarder.NewPublisher(outbox, forwarder.PublisherConfig{}).Publish(topic, m); err != nil || n%13 == 0 {
		return err
	}
	var key []byte
	if s.keyed {
		key = []byte(order)
	}
	s.written[m.UUID] = describe(topic, key, m.Payload, order)
	return tx.Commit()
}

func describe(topic string, key, value []byte, order string) string {
	return fmt.Sprintf("%s %#v %#v %s", topic, key, value, order)
}

func (s *shop) records() (all []relaytest.Message) {
	o := relaytest.ConsumeOptions{Brokers: s.k.Addrs(), Topics: s.topics}
	sandbox.Require(s.t, relaytest.Consume(s.t.Context(), o, func(m relaytest.Message) error {
		m.Key, m.Value, m.Headers = bytes.Clone(m.Key), bytes.Clone(m.Value), slices.Clone(m.Headers)
		all = append(all, m)
		return nil
	}))
	return all
}

// compare wants each message in Kafka, the same from both senders, and each key in one partition.
func (s *shop) compare() {
	records := s.records()
	seen, partitions, byRelay := map[string]bool{}, map[string]int32{}, 0
	for _, m := range records {
		headers := map[string]string{}
		for _, h := range m.Headers {
			headers[h.Key] = string(h.Value)
		}
		id := headers[kafka.UUIDHeaderKey]
		if got := describe(m.Topic, m.Key, m.Value, headers["order_id"]); got != s.written[id] {
			s.t.Errorf("%v: got %s, want %s", headers, got, s.written[id])
		}
		key := m.Topic + " " + string(m.Key)
		if first, known := partitions[key]; s.keyed && known && first != m.Partition {
			s.t.Errorf("%s is in partitions %d and %d", key, first, m.Partition)
		}
		seen[id], partitions[key] = true, m.Partition
		if headers[router.PositionHeader] != "" {
			byRelay++
		}
	}
	s.t.Logf("%d messages, %d records, %d of them from the relay", len(s.written), len(records), byRelay)
	if len(seen) != len(s.written) || len(records)-byRelay >= len(s.written) {
		s.t.Errorf("%d of %d messages have a record; the relay has sent %d", len(seen), len(s.written), byRelay)
	}
}
