package audit

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/internal/testkit/sandbox"
)

func TestAnErrorIsShownUntilAPassGetsFurther(t *testing.T) {
	t.Parallel()
	password := func(context.Context) (string, error) { return "relay", nil }
	login := mysqlconn.Login{Address: sandbox.SharedMySQL(t).Addr(), User: "relay", Password: password}
	a := New(&Options{Delay: time.Hour}, nil, noLosses)
	a.state.Through = time.Now()
	var shown []string
	a.opts.OpenKafka = func(context.Context) (*kafkaread.Cluster, error) {
		shown = append(shown, a.Status().Error)
		return nil, errors.New("no Kafka")
	}
	for _, err := range []error{errors.New("no MySQL"), nil, nil} {
		a.opts.OpenRows = func(context.Context, rulehistory.Rules) (*outboxread.Reader, error) {
			return &outboxread.Reader{Login: login}, err
		}
		a.recordPassOutcome(a.runPass(t.Context()))
		if a.stage.retryLimit() != maxReconnectDelay {
			t.Errorf("%q is retried after up to %v", a.err, a.stage.retryLimit())
		}
	}
	want := []string{"", "no Kafka"}
	if !slices.Equal(shown, want) {
		t.Errorf("with MySQL back, the status showed %q, want %q; the last error is %v", shown, want, a.err)
	}
}
