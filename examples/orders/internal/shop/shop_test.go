package shop

import (
	"context"
	"database/sql"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/kit/inbox"
	"outbox-relay/kit/saga"
)

func TestRefundWithoutABookedChargeReachesOnlyTheProvider(t *testing.T) {
	open := func(role Role) *service {
		return &service{
			Config: Config{Role: role}, metrics: newMetrics(), mux: http.NewServeMux(), handlers: map[string]inbox.Handler{},
			operations: map[string]saga.Operation{},
			db:         kittest.DB(t, func(ctx context.Context, db *sql.DB) error { return CreateTables(ctx, db, role) }),
		}
	}
	provider, payment := open(Provider), open(Payment)
	provider.setUpProvider()
	server := httptest.NewServer(provider.mux)
	defer server.Close()
	payment.ProviderURL, payment.outbox.Source = server.URL, string(Payment)
	payment.setUpPayment()
	m := &inbox.Message{Type: "RefundPayment", ConsumerMessage: &sarama.ConsumerMessage{Value: []byte(`{
		"saga": "s", "correlation_id": "1", "action": "ChargePayment", "undo": true, "reply_to": "order",
		"data": {"id": "1", "cents": 99}}`)}}
	kittest.Must(t, payment.runner.Run(t.Context(), payment.db, func(tx *sql.Tx) error {
		return payment.dispatch(t.Context(), tx, m)
	}))
	kittest.Equal(t, kittest.Query(t, provider.db, "SELECT state FROM charges"), "VOID")
	kittest.Equal(t, kittest.Query(t, payment.db, "SELECT cents FROM ledger"), "")
}

func TestHungReadEndsAtTheDeadlineAndIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		answer := make(chan struct{})
		read := interruptible(func() (int64, error) {
			calls.Add(1)
			<-answer
			return 7, nil
		})
		for range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_, err := read(ctx)
			cancel()
			kittest.Refused(t, err, "deadline exceeded")
		}
		kittest.Equal(t, calls.Load(), 1)
		close(answer)
		value, err := read(t.Context())
		kittest.Must(t, err)
		kittest.Equal(t, value, 7)
	})
}

func TestSessionsHaveABoundedWaitTimeout(t *testing.T) {
	db, err := openDB(Config{DSN: sandbox.SharedMySQL(t).RootDSN("")})
	kittest.Must(t, err)
	defer db.Close()
	kittest.Equal(t, kittest.Query(t, db, "SELECT @@session.wait_timeout"), "60")
}
