package publisher_test

// These tests play managed services, which cannot run here, with kfake.

import (
	"errors"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/poison"
	"outbox-relay/router"
)

// upTo limits the version of a request; -1 removes it.
func upTo(key kmsg.Key, version int16) kfake.Opt {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(key.Int16(), version)
	return kfake.MaxVersions(versions)
}

func TestRejectionByTheClusterStallsAndDropsNothing(t *testing.T) {
	t.Parallel()
	for code, want := range map[*kerr.Error]struct{ reason, text string }{
		kerr.PolicyViolation:             {publisher.StallPolicy, `row "id-1" of app.outbox`},
		kerr.UnsupportedCompressionType:  {publisher.StallConfiguration, "kafka.compression is lz4"},
		kerr.UnsupportedForMessageFormat: {publisher.StallConfiguration, "kafka.compression is lz4"},
	} {
		t.Run(code.Message, func(t *testing.T) {
			t.Parallel()
			cluster, brokers := fake(t, kfake.SeedTopics(1, "t"))
			fault := cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: code, Count: -1})
			h := start(t, brokers, func(o *setup) {
				o.Compression = "lz4"
				o.Judge = func(*poison.Poison, *router.Record) (*router.Record, bool) {
					return nil, true
				}
			})
			h.publish("t", 10, 100)
			h.awaitStall(want.reason, want.text)
			fault.Remove()
			h.drain(patience)
			h.verify("t")
		})
	}
}

func TestPublishesWithoutDescribeConfigs(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"not advertised", "connection closed", "empty response"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			options := []kfake.Opt{kfake.SeedTopics(1, "t")}
			if how == "not advertised" {
				options = append(options, upTo(kmsg.DescribeConfigs, -1))
			}
			cluster, brokers := fake(t, options...)
			cluster.ControlKey(kmsg.DescribeConfigs.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
				cluster.KeepControl()
				if how == "empty response" {
					return r.ResponseKind(), nil, true
				}
				return nil, errors.ErrUnsupported, true
			})
			h := start(t, brokers, nil)
			h.publish("t", 10, 100)
			h.drain(patience)
			h.verify("t")
			in, err := publisher.Inspect(t.Context(), publisher.Options{Brokers: brokers}, []string{"t"})
			if err != nil || !in.Topics[0].Exists || in.Topics[0].ConfigErr == nil {
				t.Errorf("Inspect: %+v, %v", in, err)
			}
		})
	}
}

func TestUnsupportedCreateTopicsStallsOnlyTheMissingTopic(t *testing.T) {
	t.Parallel()
	_, brokers := fake(t, kfake.SeedTopics(1, "t"), upTo(kmsg.CreateTopics, -1))
	h := start(t, brokers, func(o *setup) {
		o.CreateTopics = publisher.CreateTopics{Enabled: true, Partitions: -1, ReplicationFactor: -1}
	})
	h.publish("missing", 1, 1)
	h.publish("t", 1, 10)
	h.awaitStall(publisher.StallCreation, "not supported")
	h.awaitAcked(10, patience)
}

func TestTopicRecreatedOnAnotherBrokerWithoutTopicIDs(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.SeedTopics(1, "t"), upTo(kmsg.Metadata, 9))
	for _, node := range []int32{1, 2, 1, 2, 0} { // raises the leader epoch
		if err := cluster.MoveTopicPartition("t", 0, node); err != nil {
			t.Fatal(err)
		}
	}
	h := start(t, brokers, nil)
	h.publish("t", 1, 10)
	h.drain(patience)
	clear(h.published)
	err := errors.Join(cluster.DeleteTopic("t"), cluster.CreateTopic("t", 1, nil), cluster.MoveTopicPartition("t", 0, 1))
	if err != nil {
		t.Fatal(err)
	}
	h.publish("t", 1, 10)
	h.drain(patience)
	h.verify("t")
}

func TestPublishesWhenMetadataIsSlowerThanTheFirstTimeout(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "t"))
	cluster.ControlKey(kmsg.Metadata.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		cluster.SleepControl(func() { time.Sleep(2700 * time.Millisecond) })
		return nil, nil, false
	})
	h := start(t, brokers, nil)
	h.publish("t", 1, 10)
	h.awaitAcked(10, patience)
}
