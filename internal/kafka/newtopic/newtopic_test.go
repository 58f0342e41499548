package newtopic_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/newtopic"
)

// cluster simulates a controller, and records the last topic that it has created.
type cluster struct {
	running  int32         // the brokers in the metadata
	usable   int16         // the brokers on which the controller places replicas
	replicas []int32       // of an existing topic
	refusal  sarama.KError // of any request with min.insync.replicas

	created string
}

func (c *cluster) CreateTopics(req *sarama.CreateTopicsRequest) (*sarama.CreateTopicsResponse, error) {
	resp := &sarama.CreateTopicsResponse{TopicErrors: map[string]*sarama.TopicError{}}
	for name, d := range req.TopicDetails {
		result, inSync := &sarama.TopicError{}, d.ConfigEntries["min.insync.replicas"]
		resp.TopicErrors[name] = result
		switch {
		case d.ReplicationFactor > c.usable:
			result.Err = sarama.ErrInvalidReplicationFactor
		case inSync != nil && c.refusal != sarama.ErrNoError:
			result.Err = c.refusal
		case d.ConfigEntries["retention.ms"] == nil:
			c.created = "without the user's settings"
		case inSync != nil:
			c.created = fmt.Sprintf("%d, %s in sync", d.ReplicationFactor, *inSync)
		default:
			c.created = fmt.Sprint(d.ReplicationFactor)
		}
	}
	return resp, nil
}

func (c *cluster) GetMetadata(*sarama.MetadataRequest) (*sarama.MetadataResponse, error) {
	meta := &sarama.MetadataResponse{}
	for id := range c.running {
		meta.AddBroker(fmt.Sprint("unused:", id), id)
	}
	meta.AddTopicPartition("existing", 0, 0, c.replicas, nil, nil, sarama.ErrNoError)
	return meta, nil
}

func TestHowANewTopicIsReplicated(t *testing.T) {
	t.Parallel()
	const policy, tooMany = sarama.ErrPolicyViolation, sarama.ErrInvalidReplicationFactor
	for name, c := range map[string]struct {
		cluster cluster
		factor  int16
		inSync  string
		want    string
		wantErr sarama.KError
	}{
		"five brokers":                {cluster: cluster{running: 5, usable: 5}, want: "3, 2 in sync"},
		"two brokers":                 {cluster: cluster{running: 2, usable: 2}, want: "2"},
		"one broker":                  {cluster: cluster{running: 1, usable: 1, replicas: []int32{0}}, want: "1"},
		"KRaft, one of three is down": {cluster: cluster{running: 2, usable: 3}, want: "3, 2 in sync"},
		"KRaft, one of two is down":   {cluster: cluster{running: 1, usable: 2}, want: "2"},
		"ZooKeeper, one of three is down": {
			cluster: cluster{running: 2, usable: 2, replicas: []int32{2}}, wantErr: sarama.ErrBrokerNotAvailable,
		},
		"no number is accepted":       {cluster: cluster{running: 1}, wantErr: tooMany},
		"three are given":             {cluster: cluster{running: 3, usable: 3}, factor: 3, want: "3, 2 in sync"},
		"three are given, one broker": {cluster: cluster{running: 1, usable: 1}, factor: 3, wantErr: tooMany},
		"one is given":                {cluster: cluster{running: 3, usable: 3}, factor: 1, want: "1"},
		"the broker's default":        {cluster: cluster{running: 3, usable: 3}, factor: -1, want: "-1"},
		"the minimum is given":        {cluster: cluster{running: 3, usable: 3}, inSync: "1", want: "3, 1 in sync"},
		"the minimum is refused":      {cluster: cluster{running: 3, usable: 3, refusal: policy}, want: "3"},
		"a given minimum is refused": {
			cluster: cluster{running: 3, usable: 3, refusal: policy}, inSync: "2", wantErr: policy,
		},
		"the ACL is missing": {
			cluster: cluster{running: 3, usable: 3, refusal: sarama.ErrTopicAuthorizationFailed},
			wantErr: sarama.ErrTopicAuthorizationFailed,
		},
	} {
		configs := map[string]*string{"retention.ms": new("1")}
		if c.inSync != "" {
			configs["min.insync.replicas"] = &c.inSync
		}
		topics := map[string]*sarama.TopicDetail{"t": {ReplicationFactor: c.factor, ConfigEntries: configs}}
		req := sarama.NewCreateTopicsRequest(sarama.V3_7_0_0, topics, time.Second, false)

		results, err := newtopic.Create(&c.cluster, sarama.V3_7_0_0, req)
		if err != nil || results["t"].Err != c.wantErr || c.cluster.created != c.want {
			t.Errorf("%s: created %q, want %q: %v, %v", name, c.cluster.created, c.want, results["t"], err)
		}
	}
}
