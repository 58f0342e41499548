package main

// This file is an application that uses the kit. It runs as a child process, so that its CPU time can be measured.

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/IBM/sarama"

	"outbox-relay/kit/idempotency"
	"outbox-relay/kit/inbox"
	"outbox-relay/kit/outbox"
	"outbox-relay/kit/saga"
)

type kitUser struct {
	db             *sql.DB
	brokers, topic string
	events         int
	payload        json.RawMessage
}

func kitCommand(ctx context.Context, args []string, _ io.Writer) (err error) {
	var k kitUser
	flags := flag.NewFlagSet("kit", flag.ContinueOnError)
	dsn := flags.String("dsn", "", "the database with the kit's tables")
	lines := flags.Int("lines", 0, "lines of each order")
	flags.StringVar(&k.brokers, "brokers", "", "Kafka's addresses")
	flags.StringVar(&k.topic, "topic", "", "the topic to consume")
	flags.IntVar(&k.events, "events", 0, "events to write or to consume")
	if err := flags.Parse(args); err != nil {
		return err
	}
	k.payload = json.RawMessage(newOrder(k.events, *lines).json())
	if k.db, err = sql.Open("mysql", *dsn); err != nil {
		return err
	}
	defer k.db.Close()
	k.db.SetMaxIdleConns(featurePartitions)

	switch action := flags.Arg(0); action {
	case "create":
		return errors.Join(outbox.CreateTables(ctx, k.db), inbox.CreateTables(ctx, k.db),
			idempotency.CreateTables(ctx, k.db), saga.CreateTables(ctx, k.db))
	case "outbox":
		return k.writeEvents(ctx)
	case "inbox":
		return k.consume(ctx, nil)
	case "parking":
		return k.consume(ctx, inbox.Permanent(errors.New("a bad deployment")))
	case "redrive":
		return k.redrive(ctx)
	case "request":
		return k.serveRequests(ctx)
	case "saga":
		return k.runSagas(ctx)
	default:
		return fmt.Errorf("%q is not an action of the kit", action)
	}
}

func (k kitUser) writeEvents(ctx context.Context) (err error) {
	for n := 0; n < k.events && err == nil; n++ {
		err = outbox.Runner{}.Run(ctx, k.db, func(tx *sql.Tx) error {
			return outbox.Writer{Source: "shop"}.Insert(ctx, tx, outbox.Event{
				AggregateType: aggregateType, AggregateID: strconv.Itoa(n), Type: "Placed", Payload: k.payload,
			})
		})
	}
	return err
}

// consumerConfig returns the configuration of a consumer whose handler does nothing but return result.
func (k kitUser) consumerConfig(result error) inbox.Config {
	return inbox.Config{
		Name: k.topic, DB: k.db, Brokers: strings.Split(k.brokers, ","), Topics: []string{k.topic},
		Handler: func(context.Context, *sql.Tx, *inbox.Message) error { return result },
		Logger:  slog.New(slog.DiscardHandler),
	}
}

// consume returns when each event has been applied, stored as a dead letter or parked.
func (k kitUser) consume(ctx context.Context, result error) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var finished atomic.Int64
	config := k.consumerConfig(result)
	config.Observe = func(_ *inbox.Message, outcome inbox.Outcome, _ error) {
		if outcome != inbox.Failed && finished.Add(1) == int64(k.events) {
			stop()
		}
	}

	c, err := inbox.New(config)
	if err != nil {
		return err
	}
	return c.Run(ctx)
}

func (k kitUser) redrive(ctx context.Context) error {
	c, err := inbox.New(k.consumerConfig(nil))
	if err != nil {
		return err
	}
	result, err := c.Redrive(ctx)
	if err == nil && result.Resolved != k.events {
		err = fmt.Errorf("%d of %d dead letters were resolved", result.Resolved, k.events)
	}
	return err
}

// serveRequests sends each order to a handler that returns it.
func (k kitUser) serveRequests(ctx context.Context) error {
	keys, err := idempotency.New(idempotency.Config{DB: k.db, Scope: func(*http.Request) string { return "ann" }})
	if err != nil {
		return err
	}
	handler := keys.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) }))

	for n := range k.events {
		request := httptest.NewRequestWithContext(ctx, http.MethodPost, "/orders", strings.NewReader(string(k.payload)))
		request.Header.Set("Idempotency-Key", strconv.Itoa(n))
		response := httptest.NewRecorder()
		if handler.ServeHTTP(response, request); response.Code != http.StatusOK {
			return fmt.Errorf("request %d returned %d: %s", n, response.Code, response.Body)
		}
	}
	return nil
}

// runSagas passes each command and each reply from the outbox table directly to its handler.
func (k kitUser) runSagas(ctx context.Context) error {
	o, err := saga.New(saga.Config{
		Name: "checkout", DB: k.db, ReplyTo: "checkout", Steps: []saga.Step{{Participant: "stock", Action: "Reserve"}},
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return err
	}
	participant := saga.Participant{Operations: map[string]saga.Operation{
		"Reserve": {Do: func(context.Context, *sql.Tx, saga.Command) (any, error) { return nil, nil }},
	}}
	deliver := func(handle inbox.Handler) error {
		m := &inbox.Message{ConsumerMessage: &sarama.ConsumerMessage{}}
		const newest = "SELECT event_type, payload FROM outbox_events ORDER BY id DESC LIMIT 1"
		if err := k.db.QueryRowContext(ctx, newest).Scan(&m.Type, &m.Value); err != nil {
			return err
		}
		return outbox.Runner{}.Run(ctx, k.db, func(tx *sql.Tx) error { return handle(ctx, tx, m) })
	}

	for n := range k.events {
		err := outbox.Runner{}.Run(ctx, k.db, func(tx *sql.Tx) error {
			_, err := o.Start(ctx, tx, strconv.Itoa(n), k.payload)
			return err
		})
		if err := errors.Join(err, deliver(participant.Handle), deliver(o.HandleReply)); err != nil {
			return err
		}
	}

	counts, err := o.Counts(ctx)
	if err == nil && counts[saga.Completed] != int64(k.events) {
		err = fmt.Errorf("%d of %d sagas have completed", counts[saga.Completed], k.events)
	}
	return err
}
