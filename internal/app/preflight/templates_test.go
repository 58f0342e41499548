package preflight

import (
	"errors"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

func TestTopicsThatCannotBeListedLeaveTheACLsUnknown(t *testing.T) {
	t.Parallel()
	k := cluster{askerErr: errors.New("EOF")}
	k.patterns(t.Context(), []router.TopicUse{{Template: "to.{type}"}}, nil, nil)

	if len(k.items) != 1 || k.items[0].State != Unknown || k.items[0].ID.Name != checks.ACLs {
		t.Errorf("got %+v", k.items)
	}
}

// On a shared cluster, a topic can be deleted after check has listed the topics and before it inspects them.
func TestATopicThatIsDeletedDuringTheCheckIsLeftOut(t *testing.T) {
	t.Parallel()
	brokers, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "orders"))
	sandbox.Require(t, err)
	t.Cleanup(brokers.Close)

	for _, unprefixed := range []bool{false, true} {
		k := cluster{plan: &plan{Options: Options{Kafka: publisher.Options{Brokers: brokers.ListenAddrs()}}}}
		k.matchingTopics(t.Context(), "topics {type}", []string{"deleted", "orders"}, unprefixed)

		var names []string
		for _, item := range k.items {
			names = append(names, item.Name)
		}
		if !slices.Equal(names, []string{"topic orders"}) {
			t.Errorf("unprefixed %t: got %+v", unprefixed, k.items)
		}
	}
}
