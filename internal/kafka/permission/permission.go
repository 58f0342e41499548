// Package permission asks a broker what the user may do. It creates and publishes nothing.
package permission

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/conn"
)

const timeout = 10 * time.Second

// Denied are the operations that a broker says the user lacks on a resource. It is empty if the broker does not say.
type Denied []string

// Has reports whether the operation is known to be denied.
func (d Denied) Has(operation string) bool { return slices.Contains(d, operation) }

// operations are those that the relay may need, with their bits in a broker's authorized operations (KIP-430).
var operations = []struct {
	name string
	bit  sarama.AclOperation
}{
	{admin.Write, sarama.AclOperationWrite}, {admin.DescribeConfigs, sarama.AclOperationDescribeConfigs},
	{admin.Create, sarama.AclOperationCreate}, {admin.Read, sarama.AclOperationRead},
}

// Reported reports whether a broker has filled in the authorized operations of a resource that it has described. They
// include Describe then.
func Reported(authorized int32) bool { return authorized&(1<<sarama.AclOperationDescribe) != 0 }

// deniedBy returns the operations that are not among the authorized ones.
func deniedBy(authorized int32) (denied Denied) {
	for _, operation := range operations {
		if authorized&(1<<operation.bit) == 0 {
			denied = append(denied, operation.name)
		}
	}
	return denied
}

// Asker has one connection. Its methods block for the network, and must not overlap.
type Asker struct {
	link *conn.Link
}

// Connect uses the first of o.Bootstrap that responds. The connection ends with ctx.
func Connect(ctx context.Context, o conn.Options) (*Asker, error) {
	link, failures := conn.DialFirst(ctx, &o, timeout, nil)
	if link == nil {
		return nil, errors.Join(failures...)
	}
	return &Asker{link}, nil
}

// Close closes the connection.
func (a *Asker) Close() { a.link.Close() }

// Visible returns the sorted names of the topics that the user may see, without internal ones.
func (a *Asker) Visible() ([]string, error) {
	meta, err := a.link.Broker.GetMetadata(sarama.NewMetadataRequest(sarama.V3_7_0_0, nil))
	if err != nil {
		return nil, a.link.Redact(err)
	}
	return VisibleIn(meta), nil
}

// VisibleIn is like [Asker.Visible], for a response that lists all topics.
func VisibleIn(meta *sarama.MetadataResponse) (names []string) {
	for _, t := range meta.Topics {
		if !t.IsInternal {
			names = append(names, t.Name)
		}
	}
	slices.Sort(names)
	return names
}

// TopicSettings returns the named settings of each topic. The map of a topic is empty if the broker refuses to describe
// that topic.
func (a *Asker) TopicSettings(topics []string, names ...string) (map[string]map[string]string, error) {
	req := &sarama.DescribeConfigsRequest{Version: 2}
	for _, topic := range topics {
		resource := &sarama.ConfigResource{Type: sarama.TopicResource, Name: topic, ConfigNames: names}
		req.Resources = append(req.Resources, resource)
	}
	resp, err := a.link.Broker.DescribeConfigs(req)
	if err != nil {
		return nil, a.link.Redact(err)
	}

	settings := map[string]map[string]string{}
	for _, resource := range resp.Resources {
		settings[resource.Name] = map[string]string{}
		for _, entry := range resource.Configs {
			settings[resource.Name][entry.Name] = entry.Value
		}
	}
	return settings, nil
}

// Topics returns what is denied on each topic. They need not exist: a broker checks the ACLs first. names must not be
// empty.
func (a *Asker) Topics(names []string) (map[string]Denied, error) {
	req := sarama.NewMetadataRequest(sarama.V3_7_0_0, names)
	req.IncludeTopicAuthorizedOperations = true
	meta, err := a.link.Broker.GetMetadata(req)
	if err != nil {
		return nil, a.link.Redact(err)
	}
	denied := make(map[string]Denied, len(names))
	for _, t := range meta.Topics {
		switch {
		case t.Err == sarama.ErrTopicAuthorizationFailed:
			denied[t.Name] = deniedBy(0)
		case Reported(t.TopicAuthorizedOperations):
			denied[t.Name] = deniedBy(t.TopicAuthorizedOperations)
		}
	}
	return denied, nil
}

// CreationDenied reports whether the user is known to lack Create, on the topic and on the cluster. The broker only
// validates the request.
func (a *Asker) CreationDenied(topic string) bool {
	details := map[string]*sarama.TopicDetail{topic: {NumPartitions: 1, ReplicationFactor: 1}}
	resp, err := a.link.Broker.CreateTopics(sarama.NewCreateTopicsRequest(sarama.V3_7_0_0, details, timeout/2, true))
	if err != nil || resp.TopicErrors[topic] == nil {
		return false
	}
	code := resp.TopicErrors[topic].Err
	return code == sarama.ErrTopicAuthorizationFailed || code == sarama.ErrClusterAuthorizationFailed
}

// NewTopicSettings returns the settings that a topic would get from configs and from the brokers' defaults. The broker
// only validates the request (KIP-525). The result is empty if the topic exists, or if the user lacks Create or
// DescribeConfigs on the topic.
func (a *Asker) NewTopicSettings(topic string, configs map[string]string) map[string]string {
	detail := &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: -1, ConfigEntries: map[string]*string{}}
	for name, value := range configs {
		detail.ConfigEntries[name] = &value
	}
	details := map[string]*sarama.TopicDetail{topic: detail}
	resp, err := a.link.Broker.CreateTopics(sarama.NewCreateTopicsRequest(sarama.V3_7_0_0, details, timeout/2, true))

	settings := map[string]string{}
	if err == nil && resp.TopicResults[topic] != nil {
		for name, config := range resp.TopicResults[topic].Configs {
			if config.Value != nil {
				settings[name] = *config.Value
			}
		}
	}
	return settings
}

// GroupDenied reports whether the user is known to lack Read on a consumer group. Only the group's coordinator would
// list its authorized operations. But every broker checks Read for a heartbeat, which changes nothing without a member.
func (a *Asker) GroupDenied(group string) (bool, error) {
	resp, err := a.link.Broker.Heartbeat(&sarama.HeartbeatRequest{
		Version: 2, GroupId: group, GenerationId: -1, MemberId: "outbox-relay check",
	})
	if err != nil {
		return false, a.link.Redact(err)
	}
	return resp.Err == sarama.ErrGroupAuthorizationFailed, nil
}

// Lacked reports whether err is for the lack of an ACL on a topic or a group.
func Lacked(err error) bool {
	return errors.Is(err, sarama.ErrTopicAuthorizationFailed) || errors.Is(err, sarama.ErrGroupAuthorizationFailed)
}

// ClusterDenied reports whether err is for the lack of an ACL on the cluster.
func ClusterDenied(err error) bool { return errors.Is(err, sarama.ErrClusterAuthorizationFailed) }

// TransactionsDenied reports whether err is for the lack of an ACL on a transactional.id.
func TransactionsDenied(err error) bool {
	return errors.Is(err, sarama.ErrTransactionalIDAuthorizationFailed)
}
