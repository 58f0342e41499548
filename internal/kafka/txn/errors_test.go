package txn_test

import (
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/txn"
)

func TestFencingIsNotCalledAnUnknownError(t *testing.T) {
	for code, want := range map[sarama.KError]string{90: "taken over", 105: "does not know", 999: "code 999"} {
		err := &txn.Error{Op: "committing", ID: "relay", Err: code}
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q lacks %q", err, want)
		}
	}
}
