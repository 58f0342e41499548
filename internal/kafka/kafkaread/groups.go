package kafkaread

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/IBM/sarama"
)

// Group is a consumer group's progress in one topic.
type Group struct {
	Name    string
	Members int // -1 if they cannot be seen
	// Opaque is set for a share group, and for a streams group without an offset in the topic. Whether they read it
	// cannot be seen.
	Opaque bool
	// Committed has the next offset to consume, of the partitions that have one.
	Committed map[int32]int64
}

// Groups returns the groups that have an offset in a topic or a member that subscribes to it, and the opaque ones, by
// name. It leaves out those that the user may not describe. It joins none, and asks for no coordinator, which could
// create a topic. If a broker fails, it returns the groups of the others with the error.
func (c *Cluster) Groups(ctx context.Context, topic string) (groups []Group, err error) {
	n, err := c.Partitions(ctx, topic)
	if err != nil {
		return nil, err
	}
	partitions := make([]int32, n)
	for i := range n {
		partitions[i] = i
	}
	conf := *c.client.Config()
	conf.Version = sarama.V4_0_0_0 // for the newer kind of group
	for _, known := range c.client.Brokers() {
		broker := sarama.NewBroker(known.Addr())
		_ = broker.Open(&conf) // a request reports a failure
		own, failed := groupsOf(broker, topic, partitions)
		broker.Close()
		if failed != nil {
			err = errors.Join(err, fmt.Errorf("broker %s: %w", broker.Addr(), failed))
		}
		groups = append(groups, own...)
	}
	slices.SortFunc(groups, func(a, b Group) int { return strings.Compare(a.Name, b.Name) })
	return groups, err
}

// groupsOf returns the groups that a broker coordinates.
func groupsOf(b *sarama.Broker, topic string, partitions []int32) (groups []Group, _ error) {
	const withGroupTypes = 5 // sarama goes down to what the broker knows
	listed, err := b.ListGroups(&sarama.ListGroupsRequest{Version: withGroupTypes})
	if err != nil {
		return nil, err
	}
	if listed.Err != sarama.ErrNoError {
		return nil, listed.Err
	}
	for _, name := range slices.Sorted(maps.Keys(listed.Groups)) {
		kind := strings.ToLower(listed.GroupsData[name].GroupType)
		if kind == "share" {
			groups = append(groups, Group{Name: name, Members: -1, Opaque: true})
			continue
		}
		if protocol := listed.Groups[name]; protocol != "" && protocol != "consumer" && protocol != "streams" {
			continue // such as the workers of Kafka Connect
		}
		g := Group{Name: name}
		subscribed := false
		g.Committed, err = committedOffsets(b, name, topic, partitions)
		switch {
		case err != nil:
		case kind == "streams": // DescribeGroups would call it dead
			g.Members, g.Opaque = -1, len(g.Committed) == 0
		case kind == "consumer":
			g.Members, subscribed, err = consumerMembers(b, name, topic)
		default:
			g.Members, subscribed, err = classicMembers(b, name, topic)
		}
		switch {
		case errors.Is(err, sarama.ErrGroupAuthorizationFailed):
		case err != nil:
			return groups, fmt.Errorf("group %s: %w", name, err)
		case subscribed || g.Opaque || len(g.Committed) > 0:
			groups = append(groups, g)
		}
	}
	return groups, nil
}

func committedOffsets(b *sarama.Broker, group, topic string, partitions []int32) (map[int32]int64, error) {
	resp, err := b.FetchOffset(sarama.NewOffsetFetchRequest(sarama.V2_1_0_0, group, map[string][]int32{topic: partitions}))
	if err != nil {
		return nil, err
	}
	if resp.Err != sarama.ErrNoError {
		return nil, resp.Err
	}
	committed := map[int32]int64{}
	for partition, block := range resp.Blocks[topic] {
		if block.Err != sarama.ErrNoError {
			return nil, block.Err
		}
		if block.Offset >= 0 {
			committed[partition] = block.Offset
		}
	}
	return committed, nil
}

// classicMembers counts a group's members, and reports whether one subscribes to the topic.
func classicMembers(b *sarama.Broker, group, topic string) (members int, subscribed bool, _ error) {
	resp, err := b.DescribeGroups(&sarama.DescribeGroupsRequest{Version: 2, Groups: []string{group}})
	if err != nil {
		return 0, false, err
	}
	for _, described := range resp.Groups {
		if described.Err != sarama.ErrNoError {
			return 0, false, described.Err
		}
		for _, member := range described.Members {
			members++
			metadata, err := member.GetMemberMetadata()
			subscribed = subscribed || err == nil && metadata != nil && slices.Contains(metadata.Topics, topic)
		}
	}
	return members, subscribed, nil
}

// consumerMembers is classicMembers for the protocol of Kafka 4 (KIP-848).
func consumerMembers(b *sarama.Broker, group, topic string) (members int, subscribed bool, _ error) {
	resp, err := b.ConsumerGroupDescribe(&sarama.ConsumerGroupDescribeRequest{GroupIDs: []string{group}})
	if err != nil {
		return 0, false, err
	}
	isTopic := func(t sarama.ConsumerGroupTopicPartitions) bool { return t.TopicName == topic }
	for _, described := range resp.Groups {
		if errors.Is(described.ErrorCode, sarama.ErrTopicAuthorizationFailed) { // for another of its topics
			return -1, false, nil
		} else if described.ErrorCode != sarama.ErrNoError {
			return 0, false, described.ErrorCode
		}
		for _, member := range described.Members {
			members++
			subscribed = subscribed || slices.Contains(member.SubscribedTopicNames, topic) ||
				slices.ContainsFunc(member.Assignment.TopicPartitions, isTopic)
		}
	}
	return members, subscribed, nil
}
