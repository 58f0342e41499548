package setup_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
)

func TestAnErrorSaysWhenTheDeadLetterTopicIsNotInUse(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		policy    string
		err       error
		explained bool
	}{
		"a denied topic":  {config.PolicyHalt, sarama.ErrTopicAuthorizationFailed, true},
		"a missing topic": {config.PolicyHalt, sarama.ErrUnknownTopicOrPartition, true},
		"an outage":       {config.PolicyHalt, sarama.ErrOutOfBrokers, false},
		"a topic in use":  {config.PolicyDeadLetter, sarama.ErrTopicAuthorizationFailed, false},
	} {
		cfg := &config.Config{Poison: config.Poison{Policy: c.policy, Topic: "dead"}}

		got := setup.ExplainUnusedTopic(cfg, "dead", c.err)
		if strings.HasPrefix(got.Error(), "poison.policy") != c.explained || !errors.Is(got, c.err) {
			t.Errorf("%s: %v", name, got)
		}
	}
}
