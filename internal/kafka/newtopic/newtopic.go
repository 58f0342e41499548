// Package newtopic creates Kafka topics that survive the loss of a broker.
//
// Kafka's own default is one replica, however many brokers there are, and a fixed number fails on a smaller cluster.
// Counting the brokers is no solution, because metadata omits a broker that is restarting, and the topic would then
// have too few replicas for good. This package asks for three replicas, and for fewer only if the controller refuses.
// A KRaft controller counts all registered brokers, including those that are down. A ZooKeeper controller counts only
// the running ones, so the replicas of the existing topics also serve as evidence of the cluster's size.
//
// No ACL is needed other than Create on the topic.
package newtopic

import (
	"fmt"
	"maps"

	"github.com/IBM/sarama"
)

const (
	// Automatic is the replication factor that stands for Replicas, or for one replica per broker if there are fewer.
	Automatic = 0
	// Replicas is the usual number of replicas.
	Replicas = 3

	// With this setting, an acknowledged record is on two of the three replicas, and one broker may be down.
	minInSyncSetting, minInSync = "min.insync.replicas", "2"
)

// Broker is the part of [sarama.Broker] that creates topics.
type Broker interface {
	CreateTopics(*sarama.CreateTopicsRequest) (*sarama.CreateTopicsResponse, error)
	GetMetadata(*sarama.MetadataRequest) (*sarama.MetadataResponse, error)
}

// attempt is how one topic is requested next.
type attempt struct {
	wanted   *sarama.TopicDetail
	replicas int16
	// minInSyncRefused is set once the cluster has refused the setting, as some managed services do.
	minInSyncRefused bool
}

// Create sends req to b, and returns the last result for each topic. It resolves a replication factor of Automatic.
// A topic with three replicas also gets min.insync.replicas=2, unless req has that setting or the cluster refuses it.
//
// A topic's error is BROKER_NOT_AVAILABLE if it can be created only after a broker has returned. Create blocks for a
// few requests, and does not change req.
func Create(
	b Broker, version sarama.KafkaVersion, req *sarama.CreateTopicsRequest,
) (map[string]*sarama.TopicError, error) {
	pending := map[string]*attempt{}
	for name, wanted := range req.TopicDetails {
		pending[name] = &attempt{wanted: wanted, replicas: wanted.ReplicationFactor}
		if wanted.ReplicationFactor == Automatic {
			pending[name].replicas = Replicas
		}
	}

	results, size := map[string]*sarama.TopicError{}, clusterSize{}
	for len(pending) > 0 {
		next := *req
		next.TopicDetails = map[string]*sarama.TopicDetail{}
		for name, a := range pending {
			next.TopicDetails[name] = a.detail()
		}
		resp, err := b.CreateTopics(&next)
		if err != nil {
			return nil, err
		}

		for name, a := range pending {
			result := resp.TopicErrors[name]
			if result == nil {
				return nil, sarama.ErrIncompleteResponse
			}

			tooMany := result.Err == sarama.ErrInvalidReplicationFactor && a.wanted.ReplicationFactor == Automatic
			if tooMany && size.known == 0 {
				if size, err = measure(b, version); err != nil {
					return nil, err
				}
			}

			switch {
			case tooMany && int(a.replicas) > size.known:
				a.replicas--
				continue
			case tooMany && int(a.replicas) > size.running:
				result = size.brokerDown()
			case a.addsMinInSync() && refusesSetting(result.Err):
				a.minInSyncRefused = true
				continue
			}
			results[name] = result
			delete(pending, name)
		}
	}
	return results, nil
}

func (a *attempt) addsMinInSync() bool {
	_, chosen := a.wanted.ConfigEntries[minInSyncSetting]
	return a.replicas == Replicas && !chosen && !a.minInSyncRefused
}

func (a *attempt) detail() *sarama.TopicDetail {
	d := *a.wanted
	d.ReplicationFactor = a.replicas
	if a.addsMinInSync() {
		d.ConfigEntries = map[string]*string{minInSyncSetting: new(minInSync)}
		maps.Copy(d.ConfigEntries, a.wanted.ConfigEntries)
	}
	return &d
}

func refusesSetting(code sarama.KError) bool {
	return code == sarama.ErrPolicyViolation || code == sarama.ErrInvalidConfig || code == sarama.ErrInvalidRequest
}

// clusterSize counts the brokers that are running, and those that are running or hold a replica.
type clusterSize struct{ running, known int }

// measure reads the metadata of all topics that the user may see. The result has at least one known broker.
func measure(b Broker, version sarama.KafkaVersion) (clusterSize, error) {
	meta, err := b.GetMetadata(sarama.NewMetadataRequest(version, nil))
	if err != nil {
		return clusterSize{}, err
	}

	known := map[int32]bool{}
	for _, broker := range meta.Brokers {
		known[broker.ID()] = true
	}
	for _, t := range meta.Topics {
		for _, p := range t.Partitions {
			for _, id := range p.Replicas {
				known[id] = true
			}
		}
	}
	return clusterSize{running: len(meta.Brokers), known: max(len(known), 1)}, nil
}

func (s clusterSize) brokerDown() *sarama.TopicError {
	return &sarama.TopicError{Err: sarama.ErrBrokerNotAvailable, ErrMsg: new(fmt.Sprintf(
		"only %d of %d brokers are running, which is too few for the topic's replicas", s.running, s.known))}
}
