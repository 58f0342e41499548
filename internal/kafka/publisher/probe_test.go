package publisher_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/publisher"
)

// polledWatch returns a watch that has a connection for a topic.
func polledWatch(t *testing.T, o publisher.Options, topic string) *conn.Watch {
	t.Helper()
	watch := conn.StartWatch(t.Context(), conn.Options{ClientID: "probe", Bootstrap: o.Brokers, Dialer: o.Dialer},
		[]string{topic}, time.Minute)
	t.Cleanup(func() { watch.Renew(t.Context()) }) // that closes the connections

	if failed, err := watch.Poll(t.Context()); err != nil || len(failed) > 0 {
		t.Fatalf("the poll returns %v, %v", failed, err)
	}
	return watch
}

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
	watch := polledWatch(t, o, "near")
	for topic, want := range map[string]string{
		"near": "<nil>", "far": "<nil>", // the probe does not dial the leader
		"denied": "not writable by this user; print the commands for all missing ACLs, " +
			"and then run them as a Kafka administrator: " + grant,
	} {
		if err := publisher.Probe(t.Context(), o, watch, []string{topic}); !containsAll(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", topic, err, want)
		}
	}
}

// A broker answers a null list with the metadata of all topics, which is slow on a large cluster.
func TestProbeAndInspectWithoutTopicsAskForNoTopics(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.SeedTopics(1, "unrelated"))
	o := publisher.Options{Brokers: brokers}
	watch := polledWatch(t, o, "unrelated")
	cluster.ControlKey(kmsg.Metadata.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		if topics := r.(*kmsg.MetadataRequest).Topics; topics == nil || len(topics) > 0 {
			t.Errorf("a metadata request asks for all topics (%t), or for %d topics", topics == nil, len(topics))
		}
		return nil, nil, false
	})

	if err := publisher.Probe(t.Context(), o, watch, nil); err != nil {
		t.Error(err)
	}
	if in, err := publisher.Inspect(t.Context(), o, nil); err != nil || len(in.Brokers) != len(brokers) {
		t.Errorf("got %+v, %v", in, err)
	}
}

func TestInspectTopicsLogsInOnceAndProbeNever(t *testing.T) {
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

	o.Brokers = brokers[:1] // a slow login would make the watch try the other addresses too
	watch := polledWatch(t, o, "orders")
	dials.Store(0)
	if err := publisher.Probe(t.Context(), o, watch, []string{"orders"}); err != nil || dials.Load() != 0 {
		t.Errorf("after %d dials, the probe returns %v", dials.Load(), err)
	}
}

// A standby reports every other error as a denied permission.
func TestProbeReturnsAConnectionErrorIfTheBrokerHasGone(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.SeedTopics(1, "orders"))
	o := publisher.Options{Brokers: brokers}
	watch := polledWatch(t, o, "orders")

	cluster.ControlKey(kmsg.Metadata.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		return nil, net.ErrClosed, true
	})
	if err := publisher.Probe(t.Context(), o, watch, []string{"orders"}); !errors.As(err, new(*conn.Error)) {
		t.Errorf("the probe returns %v", err)
	}
}
