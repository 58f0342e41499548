package publisher_test

import (
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/txn"
	"outbox-relay/internal/testkit/sandbox"
)

// On Kafka 4.3, a start that finds a commit waits until every topic that the rules can name has its leaders.
func TestCleanStopLeavesNoCommitToWaitFor(t *testing.T) {
	t.Parallel()
	k := sandbox.SharedKafka(t)
	for name, crash := range map[string]bool{"a clean stop": false, "a crash": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			topic, id := k.NewTopic(t, 1, nil), uniqueTopic(t)
			next, err := txn.New(txn.Options{
				Brokers: k.Addrs(), ID: id, Conn: conn.Options{ClientID: "test", Version: sarama.V3_7_0_0},
			})
			mustDo(t, err)
			defer next.Close()
			x := startTransactor(t, k.Addrs(), k.NewTopic(t, 1, nil), id, nil)
			x.publish(topic, 0, 3)
			x.cut()
			x.commit()
			if crash {
				x.coordinator.Close()
			}
			x.stop()
			<-x.ended

			deadline := ctxTimeout(t, patience)
			for { // the stop does not wait long for the coordinator
				last, err := next.Describe(ctxTimeout(t, patience))
				mustDo(t, err)
				if !last.DropsMarkers {
					t.Skip("the broker is older than Kafka 4.3")
				}
				if last.Committed == crash {
					break
				}
				if crash || deadline.Err() != nil {
					t.Fatalf("the next start finds %+v", last)
				}
				time.Sleep(50 * time.Millisecond)
			}
			x.wantVisible(topic, 3)
		})
	}
}
