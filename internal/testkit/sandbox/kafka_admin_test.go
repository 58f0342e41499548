package sandbox

import (
	"context"
	"errors"
	"io"
	"testing"

	"github.com/IBM/sarama"
)

func TestRetryCreation(t *testing.T) {
	t.Parallel()
	var (
		exists        = &sarama.TopicError{Err: sarama.ErrTopicAlreadyExists}
		notController = &sarama.TopicError{Err: sarama.ErrNotController}
		tooFewBrokers = &sarama.TopicError{Err: sarama.ErrInvalidReplicationFactor}
		badSetting    = &sarama.TopicError{Err: sarama.ErrInvalidConfig}
	)
	for name, c := range map[string]struct {
		answers       []error
		enoughBrokers bool
		ended         bool
		want          error
	}{
		"created":                        {answers: []error{nil}},
		"the name is taken":              {answers: []error{exists}, want: exists},
		"the request is lost":            {answers: []error{io.EOF, nil}},
		"the answer is lost":             {answers: []error{io.EOF, exists}},
		"refused after a lost request":   {answers: []error{io.EOF, badSetting}, want: badSetting},
		"the controller moves":           {answers: []error{notController, nil}},
		"taken, by the new controller":   {answers: []error{notController, exists}, want: exists},
		"a broker is away for a moment":  {answers: []error{tooFewBrokers, nil}, enoughBrokers: true},
		"more replicas than brokers":     {answers: []error{tooFewBrokers}, want: tooFewBrokers},
		"no answer until the time is up": {answers: []error{io.EOF}, ended: true, want: io.EOF},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if c.ended {
				cancel()
			}
			attempts := 0
			err := retryCreation(ctx, func() error {
				if attempts++; attempts > len(c.answers) {
					t.Fatalf("attempt %d, want %d in all", attempts, len(c.answers))
				}
				return c.answers[attempts-1]
			}, c.enoughBrokers)
			if !errors.Is(err, c.want) || attempts != len(c.answers) {
				t.Errorf("got %v after %d attempts, want %v after %d", err, attempts, c.want, len(c.answers))
			}
		})
	}
}
