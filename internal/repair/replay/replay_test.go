package replay

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/outboxread"
)

func TestPlanReviewsTopics(t *testing.T) {
	denied := errors.New("denied")
	for name, c := range map[string]struct {
		topic            kafkaread.Topic
		err              error
		creates, refused bool
		warning          string
	}{
		"usual":           {topic: kafkaread.Topic{Partitions: 1}},
		"missing":         {refused: true},
		"will be created": {creates: true},
		"unknown":         {err: denied, creates: true, refused: true},
		"hidden settings": {topic: kafkaread.Topic{Partitions: 1}, err: denied, warning: "cannot tell"},
		"compacted":       {topic: kafkaread.Topic{Partitions: 1, Compacted: true}, warning: "replace newer values"},
	} {
		t.Run(name, func(t *testing.T) {
			var r Replayer
			var plan Result
			r.Kafka.CreateTopics.Enabled = c.creates
			if err := r.checkTargetTopic(&plan, "t", c.topic, c.err); (err != nil) != c.refused {
				t.Errorf("error %v", err)
			}
			wantWarning(t, plan, c.warning, false)
		})
	}
}

func TestBinlogErrorsGetTheAdviceOfAReplay(t *testing.T) {
	halt := &binlog.SourceError{Detail: "a hole", Steps: problem.Hint("reset the checkpoint")}
	for _, err := range []error{halt, outboxread.ErrPurged} {
		got := withBinlogAdvice(fmt.Errorf("reading: %w", err)).Error()
		if !strings.Contains(got, "--from table") || strings.Contains(got, halt.Steps.Line()) {
			t.Error(got)
		}
	}
	for _, err := range []error{nil, errors.New("interrupted")} {
		if got := withBinlogAdvice(err); got != err {
			t.Errorf("%v became %v", err, got)
		}
	}
}
