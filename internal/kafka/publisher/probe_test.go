package publisher_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/publisher"
)

func TestProbeFindsADeniedTopicAndOnlyReads(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.SeedTopics(1, "near", "far", "denied"))
	for topic, node := range map[string]int32{"near": 1, "far": 2} {
		if err := cluster.MoveTopicPartition(topic, 0, node); err != nil {
			t.Fatal(err)
		}
	}
	cluster.Fault(kfake.Fault{
		Keys: []kmsg.Key{kmsg.Metadata}, Topic: "denied", Err: kerr.TopicAuthorizationFailed, Count: -1,
	})
	cluster.Control(func(r kmsg.Request) (kmsg.Response, error, bool) {
		if key := kmsg.Key(r.Key()); key != kmsg.Metadata && key != kmsg.ApiVersions {
			t.Errorf("the probe sent %s", key.Name())
		}
		return nil, nil, false
	})
	o := publisher.Options{Brokers: []string{brokers[2], brokers[0]}}
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr == brokers[2] {
			return nil, syscall.ECONNREFUSED
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	// A standby shows this error. No command covers the whole prefix, which could lock out other clients.
	needed := admin.ACL{Resource: admin.Topic, Name: "den", Prefixed: true, Operations: []string{admin.Write, admin.Read}}
	o.Relay.Needs = func() []admin.ACL { return []admin.ACL{needed} }
	commands := admin.Commands{Brokers: strings.Join(o.Brokers, ","), User: "ANONYMOUS"}
	grant := "outbox-relay check --acls; or allow only topic denied with: " +
		commands.Allow(admin.ACL{Resource: admin.Topic, Name: "denied", Operations: needed.Operations})
	for topic, want := range map[string]string{
		"near": "<nil>", "far": "<nil>", // the probe does not dial the leader
		"denied": "not writable by this user; print the commands for all missing ACLs, " +
			"and then run them as a Kafka administrator: " + grant,
	} {
		if err := publisher.Probe(t.Context(), o, []string{topic}); !containsAll(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", topic, err, want)
		}
	}
}

// A broker answers a null list with the metadata of all topics, which is slow on a large cluster.
func TestProbeAndInspectWithoutTopicsAskForNoTopics(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.SeedTopics(1, "unrelated"))
	cluster.ControlKey(kmsg.Metadata.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		if topics := r.(*kmsg.MetadataRequest).Topics; topics == nil || len(topics) > 0 {
			t.Errorf("a metadata request asks for all topics (%t), or for %d topics", topics == nil, len(topics))
		}
		return nil, nil, false
	})

	o := publisher.Options{Brokers: brokers}
	if err := publisher.Probe(t.Context(), o, nil); err != nil {
		t.Error(err)
	}
	if in, err := publisher.Inspect(t.Context(), o, nil); err != nil || len(in.Brokers) != len(brokers) {
		t.Errorf("got %+v, %v", in, err)
	}
}

func TestProbeAndInspectTopicsLogInToOneBroker(t *testing.T) {
	t.Parallel()
	_, brokers := fake(t, kfake.SeedTopics(9, "orders"))
	var dials atomic.Int32
	o := publisher.Options{Brokers: brokers}
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		dials.Add(1)
		return new(net.Dialer).DialContext(ctx, network, addr)
	}

	in, err := publisher.InspectTopics(t.Context(), o, []string{"orders"})
	if err != nil || dials.Load() != 1 || len(in.Brokers) != len(brokers) || in.Topics[0].Partitions != 9 {
		t.Errorf("after %d dials, got %+v, %v", dials.Load(), in, err)
	}

	dials.Store(0)
	o.Brokers = brokers[:1] // a slow login would make the probe try the other addresses too
	if err := publisher.Probe(t.Context(), o, []string{"orders"}); err != nil || dials.Load() != 1 {
		t.Errorf("after %d dials, the probe returns %v", dials.Load(), err)
	}
}
