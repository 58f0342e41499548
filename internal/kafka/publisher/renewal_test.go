package publisher_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/testkit/sandbox"
)

// Like Amazon MSK, Apache Kafka refuses to renew a login under another principal.
//
//tier:slow
func TestRenewalUnderAnotherPrincipalIsQuiet(t *testing.T) {
	t.Parallel()
	const session = time.Second
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Listeners: map[string]sandbox.KafkaListener{
		"TOKEN": {Mechanisms: []string{"OAUTHBEARER"}, Reauthenticate: session},
	}})
	topic := k.NewTopic(t, 1, nil)
	var log sandbox.Buffer
	var tokens atomic.Int64
	h := start(t, k.ListenerAddrs("TOKEN"), func(o *setup) {
		o.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		o.SASL = conn.SASL{Mechanism: "oauthbearer", Secret: func(context.Context) (string, error) {
			return sandbox.UnsecuredToken(fmt.Sprint("session", tokens.Add(1)), time.Now().Add(time.Hour)), nil
		}}
	})
	sandbox.Eventually(t, "several renewals are refused", func() bool {
		h.publish(topic, 1, 1)
		h.drain(time.Minute)
		return tokens.Load() > 8
	})
	if strings.Contains(log.String(), "principals") {
		t.Errorf("the publisher warns:\n%s", log.String())
	}
	h.brokers = k.Addrs()
	h.verify(topic)
}
