package kit_test

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/kit/inbox"
	"outbox-relay/kit/outbox"
	"outbox-relay/kit/saga"
)

// system is a relay that runs with the rule from the manual.
type system struct {
	*e2e.Site
	kafka *sandbox.Kafka
}

//tier:long
func TestWithTheRelay(t *testing.T) {
	s := system{kafka: sandbox.RunKafka(t, sandbox.KafkaOptions{})} // not shared: the manual's topics have fixed names
	var err error
	s.Site, err = e2e.NewSite(t.Context(), e2e.SiteOptions{
		MySQL: sandbox.SharedMySQL(t), Kafka: s.kafka, Label: "kit", Partitions: 2,
		Rules: strings.NewReplacer("tables:\n", "", "shop.", "<database>.").Replace(codeBlocks(t, "yaml")[0]),
	})
	kittest.Must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(s.LogTails())
		}
		kittest.Must(t, errors.Join(s.Check(), s.Close()))
	})
	for _, name := range []string{"outbox", "inbox", "idempotency", "saga"} {
		ddl, err := os.ReadFile(name + "/schema.sql")
		kittest.Must(t, err)
		kittest.Must(t, s.ExecMany(t.Context(), string(ddl)))
	}
	kittest.Exec(t, s.DB, "GRANT SELECT ON outbox_events TO "+s.Database())
	for _, aggregate := range []string{
		"names", "commands", "replies", "purchase", "invoice", "checkout", "bookings", "flights", "payments",
	} {
		kittest.Must(t, s.CreateTopic(t.Context(), "outbox.event."+aggregate))
	}
	_, err = s.Start(t.Context(), e2e.RelayOptions{})
	kittest.Must(t, err)
	t.Run("column and header names", s.testNames)
	t.Run("saga", s.testSaga)
	t.Run("the manual's SQL", s.testManualSQL)
	t.Run("the manual's program", s.testManualProgram)
	t.Run("the manual's saga", s.testManualSaga)
}

func (s system) consume(t *testing.T, aggregate string, config inbox.Config) {
	config.DB, config.Brokers, config.Topics = s.DB, s.kafka.Addrs(), []string{"outbox.event." + aggregate}
	consumer, err := inbox.New(config)
	kittest.Must(t, err)
	kittest.Go(t, consumer.Run)
}

// receive returns the first message of an aggregate type, as the consumer "billing".
func (s system) receive(t *testing.T, aggregate string, want inbox.Outcome) *inbox.Message {
	var first atomic.Pointer[inbox.Message]
	s.consume(t, aggregate, inbox.Config{
		Name:    "billing",
		Handler: func(context.Context, *sql.Tx, *inbox.Message) error { return nil },
		Observe: func(m *inbox.Message, outcome inbox.Outcome, err error) {
			if first.CompareAndSwap(nil, m) && outcome != want {
				t.Errorf("got the outcome %s (%v), want %s", outcome, err, want)
			}
		},
	})
	kittest.Await(t, true, func() bool { return first.Load() != nil })
	return first.Load()
}

func (s system) testNames(t *testing.T) {
	ctx := outbox.WithTrace(t.Context(), http.Header{"Traceparent": {"00-a-b-01"}}.Get)
	w := outbox.Writer{Source: "shard-1"}
	e := outbox.Event{
		AggregateType: "names", AggregateID: "é'1", Type: "Named", IdempotencyKey: "key-é",
		Payload: map[string]string{"text": "<😀>"}, Headers: map[string]string{"tenant": `a"b`},
	}
	insert := func(tx *sql.Tx) error { return w.Insert(ctx, tx, e) }
	kittest.Must(t, outbox.Runner{}.Run(ctx, s.DB, insert))
	m := s.receive(t, "names", inbox.Applied)
	kittest.Equal(t,
		[...]string{m.Source, m.ID, m.Type, string(m.Key), string(m.Value), m.Header("tenant"), m.Header("traceparent")},
		[...]string{"shard-1", "key-é", "Named", "é'1", `{"text": "<😀>"}`, `a"b`, "00-a-b-01"})
	for _, h := range m.Headers { // the writer must know every header that the relay adds
		if name := string(h.Key); name != "tenant" && name != "traceparent" {
			e.Headers = map[string]string{name: ""}
			kittest.Refused(t, outbox.Runner{}.Run(ctx, s.DB, insert), "reserved")
		}
	}
}

func (s system) testSaga(t *testing.T) {
	t.Parallel()
	orchestrator, err := saga.New(saga.Config{Name: "test", DB: s.DB, ReplyTo: "replies", Steps: []saga.Step{
		{Participant: "commands", Action: "A", Compensation: "UndoA", Timeout: time.Hour},
		{Participant: "commands", Action: "B", Timeout: time.Second},
	}})
	kittest.Must(t, err)
	var failedOnce atomic.Bool
	participant := saga.Participant{Operations: map[string]saga.Operation{
		"A": {
			Do:   func(context.Context, *sql.Tx, saga.Command) (any, error) { return nil, nil },
			Undo: func(context.Context, *sql.Tx, saga.Command) error { return nil },
		},
		"B": {Do: func(context.Context, *sql.Tx, saga.Command) (any, error) {
			if !failedOnce.Swap(true) {
				return nil, inbox.Permanent(io.EOF) // only the deadline can continue the saga
			}
			return nil, saga.Reject("declined")
		}},
	}}
	s.consume(t, "commands", inbox.Config{Name: "participant", Handler: participant.Handle})
	s.consume(t, "replies", inbox.Config{Name: "orchestrator", Handler: orchestrator.HandleReply})
	kittest.Go(t, orchestrator.Run)
	ctx := outbox.WithTrace(t.Context(), http.Header{"Traceparent": {"00-c-d-01"}}.Get)
	kittest.Must(t, outbox.Runner{}.Run(ctx, s.DB, func(tx *sql.Tx) error {
		_, err := orchestrator.Start(ctx, tx, "1", nil)
		return err
	}))
	s.awaitSaga(t, "test", saga.Compensated)
	const traced = "SELECT event_type FROM outbox_events WHERE headers->>'$.traceparent' = '00-c-d-01' ORDER BY id LIMIT 3"
	kittest.Equal(t, kittest.Query(t, s.DB, traced), "A SagaReply B")
}

func (s system) awaitSaga(t *testing.T, name string, want saga.State) {
	t.Helper()
	kittest.Await(t, string(want), func() string {
		return kittest.Query(t, s.DB, "SELECT state FROM saga_instances WHERE saga = ?", name)
	})
}
