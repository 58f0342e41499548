package compat

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/kit/idempotency"
	"outbox-relay/kit/inbox"
	"outbox-relay/kit/outbox"
	"outbox-relay/kit/saga"
	"outbox-relay/relay/relaytest"
)

// The release's kit fills the tables, and this kit continues with them, without a migration. Either kit may have
// created the tables.
func TestKitTables(t *testing.T) {
	t.Parallel()
	for _, released := range since(t, second) { // one by one, because they share a consumer group
		t.Run(released.name, func(t *testing.T) { testKitTables(t, released, false) })
		t.Run(released.name+" on new tables", func(t *testing.T) { testKitTables(t, released, true) })
	}
}

func testKitTables(t *testing.T, released *build, newTables bool) {
	m, k := sandbox.SharedMySQL(t), sandbox.SharedKafka(t)
	name, topic := m.NewDatabase(t), k.NewTopic(t, 1, nil)
	if newTables {
		applySchemas(t, current, m.DB(t, name))
	}
	for _, key := range []string{"good", "bad"} {
		produce(t, topic, relaytest.Message{Key: []byte(key), Value: []byte("99"), Headers: []relaytest.Header{
			{Key: outbox.HeaderID, Value: []byte(key + "-1")}, {Key: outbox.HeaderType, Value: []byte("Placed")},
		}})
	}
	runProgram(t, released, "kitwriter", m.RootDSN(name), k.Addrs()[0], topic)

	db := m.DB(t, name)
	t.Run("outbox", func(t *testing.T) { continueOutbox(t, db) })
	t.Run("inbox", func(t *testing.T) { continueInbox(t, db, topic) })
	t.Run("idempotency", func(t *testing.T) { continueRequests(t, db) })
	t.Run("saga", func(t *testing.T) { continueSaga(t, db) })
	t.Run("overdue saga", func(t *testing.T) { continueOverdueSaga(t, db) })
	ctx := t.Context()
	must(t, errors.Join(
		outbox.CreateTables(ctx, db), inbox.CreateTables(ctx, db),
		idempotency.CreateTables(ctx, db), saga.CreateTables(ctx, db)))
}

// Two defaults differ from those of 445f7600 on purpose, and the changelog has an upgrade step for each. A program
// written for that release still compiles, and continues with that release's tables.
func TestTheKitsIntendedBreaks(t *testing.T) {
	t.Parallel()
	if !slices.Contains(releases, eleventh) {
		t.Skip("this run does not include " + eleventh.name)
	}
	m, k := sandbox.SharedMySQL(t), sandbox.SharedKafka(t)
	dsn := m.RootDSN(m.NewDatabase(t))

	for _, c := range []struct {
		build *build
		want  string
	}{
		{eleventh, "needs a scope: false\nnext: applied\n"},
		{current, "needs a scope: true\nnext: parked\n"},
	} {
		topic := k.NewTopic(t, 1, nil)
		for _, id := range []string{"bad", "next"} {
			produce(t, topic, relaytest.Message{
				Key: []byte("k"), Value: []byte("{}"),
				Headers: []relaytest.Header{{Key: outbox.HeaderID, Value: []byte(id)}},
			})
		}
		kittest.Equal(t, runProgram(t, c.build, "kitdefaults", dsn, k.Addrs()[0], topic), c.want)
	}
}

// The release applies version 5 of one key, and parks the second event of another after a dead letter.
func TestKitVersionsAndParkedKeys(t *testing.T) {
	t.Parallel()
	for _, released := range since(t, third) { // one by one, because they share a consumer group
		t.Run(released.name, func(t *testing.T) { testKitVersionsAndParkedKeys(t, released, false) })
		t.Run(released.name+" on new tables", func(t *testing.T) { testKitVersionsAndParkedKeys(t, released, true) })
	}
}

func testKitVersionsAndParkedKeys(t *testing.T, released *build, newTables bool) {
	m, k := sandbox.SharedMySQL(t), sandbox.SharedKafka(t)
	name, topic := m.NewDatabase(t), k.NewTopic(t, 1, nil)
	if newTables {
		applySchemas(t, current, m.DB(t, name))
	}
	for _, id := range []string{"good-5", "bad-1", "bad-2"} {
		key, version, _ := strings.Cut(id, "-")
		produce(t, topic, relaytest.Message{
			Key: []byte(key), Value: []byte(version), Headers: []relaytest.Header{{Key: outbox.HeaderID, Value: []byte(id)}},
		})
	}
	runProgram(t, released, "kitparker", m.RootDSN(name), k.Addrs()[0], topic)

	var handled, listed string
	c, err := inbox.New(inbox.Config{
		Name: "search", DB: m.DB(t, name), Brokers: k.Addrs(), Topics: []string{topic},
		Version: func(m *inbox.Message) (string, int64, error) {
			version, err := strconv.ParseInt(string(m.Value), 10, 64)
			return string(m.Key), version, err
		},
		Handler: func(_ context.Context, _ *sql.Tx, m *inbox.Message) error {
			handled += m.ID + ";"
			return nil
		},
	})
	must(t, err)
	outcome, err := c.Process(t.Context(), &sarama.ConsumerMessage{
		Topic: topic, Key: []byte("good"), Value: []byte("4"),
		Headers: []*sarama.RecordHeader{{Key: []byte(outbox.HeaderID), Value: []byte("good-4")}},
	})
	must(t, err)
	kittest.Equal(t, outcome, inbox.Stale)
	for letter, err := range c.ListDeadLetters(t.Context()) {
		must(t, err)
		listed += fmt.Sprintf("%s parked=%t;", letter.Message.ID, letter.Parked)
	}
	kittest.Equal(t, listed, "bad-1 parked=false;bad-2 parked=true;")
	_, err = c.Redrive(t.Context())
	must(t, err)
	kittest.Equal(t, handled, "bad-1;bad-2;")
}

func continueOutbox(t *testing.T, db *sql.DB) {
	insert := func(key string) error {
		return outbox.Runner{}.Run(t.Context(), db, func(tx *sql.Tx) error {
			return outbox.Writer{Source: "shop"}.Insert(t.Context(), tx,
				outbox.Event{AggregateType: "order", AggregateID: "1", Type: "Placed", Payload: 1, IdempotencyKey: key})
		})
	}
	if err := insert("placed-1"); !errors.Is(err, outbox.ErrDuplicate) {
		t.Errorf("repeating the release's event: %v, want ErrDuplicate", err)
	}
	must(t, insert("placed-2"))
}

func continueInbox(t *testing.T, db *sql.DB, topic string) {
	var handled string
	c, err := inbox.New(inbox.Config{
		Name: "billing", DB: db, Brokers: sandbox.SharedKafka(t).Addrs(), Topics: []string{topic},
		Handler: func(_ context.Context, _ *sql.Tx, m *inbox.Message) error {
			handled += fmt.Sprintf("%s %s %s %s %s %d;", m.Source, m.ID, m.Type, m.Key, m.Value, m.Offset)
			return nil
		},
	})
	must(t, err)
	outcome, err := c.Process(t.Context(), &sarama.ConsumerMessage{
		Topic: topic, Headers: []*sarama.RecordHeader{{Key: []byte(outbox.HeaderID), Value: []byte("good-1")}},
	})
	must(t, err)
	kittest.Equal(t, outcome, inbox.Duplicate)
	var listed string
	for letter, err := range c.ListDeadLetters(t.Context()) {
		must(t, err)
		listed += letter.Message.ID + ": " + letter.Error
	}
	kittest.Equal(t, listed, "bad-1: unknown currency")
	result, err := c.Redrive(t.Context())
	must(t, err)
	kittest.Equal(t, result.Resolved, 1)
	kittest.Equal(t, handled, topic+" bad-1 Placed bad 99 1;")
}

func continueRequests(t *testing.T, db *sql.DB) {
	keys, err := idempotency.New(idempotency.Config{DB: db, Scope: func(*http.Request) string { return "ann" }})
	must(t, err)
	serve := func(key string) string {
		w := httptest.NewRecorder()
		r := httptest.NewRequest(http.MethodPost, "/orders?gift=1", strings.NewReader("two books"))
		r.Header.Set("Idempotency-Key", key)
		keys.Wrap(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "new") })).ServeHTTP(w, r)
		return fmt.Sprintf("%d %s %s %s", w.Code, w.Header().Get("Location"), w.Header().Get("Set-Cookie"), w.Body)
	}
	kittest.Equal(t, serve("request-1"), "201 /orders/1 cart=empty order 1")
	kittest.Equal(t, serve("request-2"), "200   new")
}

// The first step is done. Its command comes again, then the second step is rejected and the first one undone.
func continueSaga(t *testing.T, db *sql.DB) {
	checkout, err := saga.New(saga.Config{Name: "checkout", DB: db, ReplyTo: "checkout", Steps: []saga.Step{
		{Participant: "other", Action: "Other"}, // a saga keeps the steps that it was started with
	}})
	must(t, err)
	var undone string
	participant := saga.Participant{Operations: map[string]saga.Operation{
		"Reserve": {
			Do: func(context.Context, *sql.Tx, saga.Command) (any, error) { return nil, errors.New("reserved twice") },
			Undo: func(_ context.Context, _ *sql.Tx, c saga.Command) error {
				undone += fmt.Sprintf("%s %s", c.Data, c.Results["Reserve"])
				return nil
			},
		},
		"Charge": {Do: func(context.Context, *sql.Tx, saga.Command) (any, error) { return nil, saga.Reject("declined") }},
	}}
	deliver := func(eventType string, handle inbox.Handler) {
		m := &inbox.Message{ConsumerMessage: &sarama.ConsumerMessage{}, Type: eventType}
		const newest = "SELECT payload FROM outbox_events WHERE event_type = ? ORDER BY id DESC"
		must(t, db.QueryRow(newest, eventType).Scan(&m.Value))
		must(t, outbox.Runner{}.Run(t.Context(), db, func(tx *sql.Tx) error { return handle(t.Context(), tx, m) }))
	}
	for _, command := range []string{"Reserve", "Charge", "Release"} {
		deliver(command, participant.Handle)
		deliver(saga.ReplyType, checkout.HandleReply)
	}
	s, err := checkout.Get(t.Context(), "42")
	must(t, err)
	kittest.Equal(t, s.State, saga.Compensated)
	kittest.Equal(t, undone, `"two books" "shelf 7"`)
}

func continueOverdueSaga(t *testing.T, db *sql.DB) {
	express, err := saga.New(saga.Config{Name: "express", DB: db, ReplyTo: "express", Steps: []saga.Step{
		{Participant: "shipping", Action: "Ship", PointOfNoReturn: true}, // only for new sagas
	}})
	must(t, err)
	handled, err := express.Recover(t.Context())
	must(t, err)
	kittest.Equal(t, handled, 1)
	list, err := express.List(t.Context(), saga.Filter{})
	must(t, err)
	kittest.Equal(t, fmt.Sprint(len(list), " ", list[0].State, " ", list[0].LastError), "1 COMPENSATING Ship timed out")
}
