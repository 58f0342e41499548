package publisher

import (
	"fmt"
	"testing"
	"time"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/testkit/golden"
)

func TestStatusGolden(t *testing.T) {
	t.Parallel()
	golden.Check(t, "62 Possible losses and warnings in Kafka", func(s *golden.Section) {
		p, err := New(Options{
			Brokers: []string{golden.Broker}, Cluster: new(conn.Identity),
			Acked: func([]uint64) {}, Poisoned: func(*PoisonError) {},
		})
		if err != nil {
			t.Fatal(err)
		}
		p.reportLostTopicLocked(golden.Topic, "new")
		p.reportTruncationLocked(golden.Topic, 2, fmt.Sprintf(wentBack, 8120, 8075))
		s.Loss("A topic was created again", p.losses[0])
		s.Loss("A partition has lost records", p.losses[1])
		s.Loss("A commit marker may be lost", loss.Loss{
			Reason: loss.KafkaMarker, Detail: golden.Unavailable, Topics: []string{golden.Topic},
		})
		s.Wording("internal/kafka/publisher", "collectLossesLocked")

		s.Problems("A quota applies", func() []problem.Problem { return []problem.Problem{quotaWarning} })
		s.Problems("Waiting records are getting too old", func() []problem.Problem {
			old := &topic{name: golden.Topic}
			old.limits.retention, old.limits.before = 7*24*time.Hour, time.Hour
			old.limits.beforeSetting = "message.timestamp.before.max.ms"
			return []problem.Problem{old.ageWarning()}
		})
	})
}
