package kafkastore_test

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/kafkastore"
)

func TestTopicIsCreatedWhenAPolicyRefusesItsTuning(t *testing.T) {
	t.Parallel()
	cluster, o := fake(t)
	var allowedConfigs atomic.Int64
	cluster.ControlKey(kmsg.CreateTopics.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		if len(r.(*kmsg.CreateTopicsRequest).Topics[0].Configs) <= int(allowedConfigs.Load()) {
			return nil, nil, false
		}
		cluster.KeepControl()
		resp := r.ResponseKind().(*kmsg.CreateTopicsResponse)
		resp.Topics = []kmsg.CreateTopicsResponseTopic{{Topic: o.Topic, ErrorCode: kerr.PolicyViolation.Code}}
		return resp, nil, true
	})
	err := kafkastore.EnsureTopic(t.Context(), o)
	wantHint(t, err, checkpoint.ErrUnfit, "--config cleanup.policy=compact")
	if e := new(checkpoint.Error); errors.As(err, &e) && strings.Contains(e.Steps.Line(), "segment.bytes") {
		t.Errorf("the hint repeats a refused setting: %s", e.Steps.Line())
	}
	allowedConfigs.Store(1)
	if in, err := kafkastore.Inspect(t.Context(), o); err != nil || in.Exists || in.Topic != nil {
		t.Errorf("Inspect: %+v, %v", in, err)
	}
	must(t, open(t, o).Save(t.Context(), numbered(o.Name, 1)))
	c, err := open(t, o).Load(t.Context())
	wantNumber(t, c, err, 1)
}

func TestCheckpointsFollowTheConfiguredCompression(t *testing.T) {
	t.Parallel()
	cluster, o := fake(t)
	var accepted atomic.Int32
	cluster.ControlKey(kmsg.Produce.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		var batch kmsg.RecordBatch
		if err := batch.ReadFrom(r.(*kmsg.ProduceRequest).Topics[0].Partitions[0].Records); err != nil {
			t.Error(err)
		}
		if codec := int32(batch.Attributes & 7); codec == accepted.Load() {
			return nil, nil, false
		}
		cluster.KeepControl()
		resp := r.ResponseKind().(*kmsg.ProduceResponse)
		resp.Topics = []kmsg.ProduceResponseTopic{{Topic: o.Topic, Partitions: []kmsg.ProduceResponseTopicPartition{
			{ErrorCode: kerr.UnsupportedCompressionType.Code},
		}}}
		return resp, nil, true
	})
	wantHint(t, open(t, o).Save(t.Context(), numbered(o.Name, 0)), nil, "lz4", "kafka.compression")
	for codec, name := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
		accepted.Store(int32(codec))
		o.Compression = name
		must(t, open(t, o).Save(t.Context(), numbered(o.Name, uint64(codec))))
		c, err := open(t, o).Load(t.Context())
		wantNumber(t, c, err, uint64(codec))
	}
}

func TestBrokerWithoutDescribeConfigs(t *testing.T) {
	t.Parallel()
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.DescribeConfigs.Int16(), -1)
	cluster, o := fake(t, kfake.MaxVersions(versions))
	cluster.ControlKey(kmsg.DescribeConfigs.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		return nil, errors.New("unsupported"), true // closes the connection
	})
	must(t, open(t, o).Save(t.Context(), numbered(o.Name, 1)))
	c, err := open(t, o).Load(t.Context())
	wantNumber(t, c, err, 1)
}

func TestAMissingCoordinatorIsNotReportedAsATimeout(t *testing.T) {
	t.Parallel()
	cluster, o := fake(t)
	must(t, kafkastore.EnsureTopic(t.Context(), o))
	cluster.ControlKey(kmsg.FindCoordinator.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		resp := r.ResponseKind().(*kmsg.FindCoordinatorResponse)
		resp.ErrorCode, resp.NodeID = kerr.CoordinatorNotAvailable.Code, -1
		return resp, nil, true
	})

	// Under exactly-once, the first request describes the last transaction instead of fencing.
	o.Timeout = 50 * time.Millisecond
	for _, o.RowTopics = range []func(string) bool{nil, func(string) bool { return true }} {
		_, err := open(t, o).Load(t.Context())
		wantHint(t, err, sarama.ErrConsumerCoordinatorNotAvailable,
			"transaction.state.log.replication.factor", "transaction.state.log.min.isr")
	}
}
