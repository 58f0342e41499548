package publisher

import (
	"errors"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/txn"
	"outbox-relay/internal/sink"
)

// Only an id that another instance holds is a takeover. The active relay takes an expired id again.
func TestEndOfATransaction(t *testing.T) {
	t.Parallel()
	for cause, want := range map[error]error{
		txn.ErrFenced:  sink.ErrFenced,
		txn.ErrAborted: sink.ErrAborted,
		errors.Join(txn.ErrFenced, txn.ErrForgotten): sink.ErrAborted,
		sarama.ErrClosedClient:                       sarama.ErrClosedClient,
	} {
		err := sinkError(cause)
		if !errors.Is(err, want) || errors.Is(err, sink.ErrFenced) && errors.Is(err, sink.ErrAborted) {
			t.Errorf("%v becomes %v, want %v", cause, err, want)
		}
	}
}
