package preflight

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/checkpoint/kafkastore"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/testkit/sandbox"
)

func TestOnlyADeniedTransactionalIDGetsAnACL(t *testing.T) {
	t.Parallel()
	for refusal, want := range map[*kerr.Error]string{
		kerr.CoordinatorNotAvailable:            "transaction.state.log.replication.factor",
		kerr.TransactionalIDAuthorizationFailed: "kafka-acls.sh",
		kerr.InvalidRequest:                     "",
	} {
		fake, err := kfake.NewCluster(kfake.NumBrokers(1))
		sandbox.Require(t, err)
		t.Cleanup(fake.Close)
		fake.ControlKey(kmsg.FindCoordinator.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
			fake.KeepControl()
			resp := r.ResponseKind().(*kmsg.FindCoordinatorResponse)
			resp.ErrorCode, resp.NodeID = refusal.Code, -1
			return resp, nil, true
		})

		store := &kafkastore.Options{Name: "r", Topic: "c", Brokers: fake.ListenAddrs(), Timeout: 50 * time.Millisecond}
		k := &cluster{plan: &plan{Name: "r", CheckpointTopic: store}}
		k.checkpointTopic(t.Context(), &publisher.TopicInspection{Name: store.Topic})

		item := k.items[len(k.items)-1]
		advice := item.Remedy + strings.Join(item.Commands, " ")
		denied := refusal == kerr.TransactionalIDAuthorizationFailed
		if item.State != Failed || !strings.Contains(advice, want) ||
			strings.Contains(advice, "kafka-acls") != denied || (len(item.MissingACLs) > 0) != denied {
			t.Errorf("%s: %+v", refusal.Message, item)
		}
	}
}
