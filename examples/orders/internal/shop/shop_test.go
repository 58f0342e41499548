package shop

import (
	"context"
	"database/sql"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/kit/inbox"
	"outbox-relay/kit/saga"
)

func TestRefundWithoutABookedChargeReachesOnlyTheProvider(t *testing.T) {
	open := func(role Role) *service {
		return &service{
			Role: role, metrics: newMetrics(), mux: http.NewServeMux(), handlers: map[string]inbox.Handler{},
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

func TestSessionsHaveABoundedWaitTimeout(t *testing.T) {
	db, err := openDB(Config{DSN: sandbox.SharedMySQL(t).RootDSN("")})
	kittest.Must(t, err)
	defer db.Close()
	kittest.Equal(t, kittest.Query(t, db, "SELECT @@session.wait_timeout"), "60")
}
