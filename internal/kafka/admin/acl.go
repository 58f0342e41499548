// Package admin writes the commands that a Kafka administrator runs for the relay. "config grants", "check" and the
// running relay all take them from here.
package admin

import (
	"slices"
	"strings"
)

// Resources, as kafka-acls.sh spells them.
const (
	Topic           = "topic"
	Group           = "group"
	TransactionalID = "transactional-id"
	Cluster         = "cluster"
)

// Operations, as kafka-acls.sh spells them. Read and Write each imply Describe.
const (
	Read            = "Read"
	Write           = "Write"
	Create          = "Create"
	Describe        = "Describe"
	DescribeConfigs = "DescribeConfigs"
	IdempotentWrite = "IdempotentWrite"
)

// AnyName is the name of an ACL for all resources of its kind.
const AnyName = "*"

// ACL is a Kafka ACL that the relay's user needs, with the reason.
type ACL struct {
	Resource   string   `json:"resource"` // topic, group, transactional-id or cluster
	Name       string   `json:"name,omitempty"`
	Prefixed   bool     `json:"prefixed,omitempty"` // all names that begin with Name
	Operations []string `json:"operations"`
	Why        string   `json:"why"`
}

// Optional reports whether the relay runs without the ACL. Only commands such as verify read a topic and do not write,
// or describe a group and do not read.
func (a ACL) Optional() bool {
	return a.Resource == Topic && slices.Equal(a.Operations, []string{Read}) ||
		a.Resource == Group && slices.Equal(a.Operations, []string{Describe})
}

func (a ACL) covers(name string) bool {
	return a.Name == name || a.Name == AnyName || a.Prefixed && strings.HasPrefix(name, a.Name)
}

// Publishing returns the least ACL for publishing to a topic.
func Publishing(topic string) ACL {
	return ACL{Resource: Topic, Name: topic, Operations: []string{Write, DescribeConfigs},
		Why: "to publish, and to know the topic's limits before a record is sent"}
}

// ProducerID returns the ACL for a producer id. From Kafka 2.8 on, Write on any topic implies it.
func ProducerID() ACL {
	return ACL{Resource: Cluster, Operations: []string{IdempotentWrite}, Why: "to get a producer id"}
}

// CheckpointTopic returns the ACL for the topic of the Kafka store.
func CheckpointTopic(topic string) ACL {
	return ACL{Resource: Topic, Name: topic, Operations: []string{Read, Write, DescribeConfigs, Create},
		Why: "to keep the checkpoint; Create for the first start"}
}

// Transactions returns the ACL for the transactional.id of the Kafka store.
func Transactions(id string) ACL {
	return ACL{Resource: TransactionalID, Name: id, Operations: []string{Write},
		Why: "to keep other instances of this name from writing"}
}

// ConsumerGroups returns the ACL for looking at the offsets of all consumer groups.
func ConsumerGroups() ACL {
	return ACL{Resource: Group, Name: AnyName, Operations: []string{Describe},
		Why: "optional: for trace to show the consumer groups"}
}

// OpenSetting is the broker's setting under which a resource without ACLs is open to all users. Its first ACL then
// closes it to everyone else. A resource that denies something is closed already, so an ACL on it harms nobody.
// It is on by default on MSK: https://docs.aws.amazon.com/msk/latest/developerguide/msk-acls.html
const OpenSetting = "allow.everyone.if.no.acl.found"

// ProbeSuffix completes a prefix to the name of a topic that is only asked about, and never created. It begins with a
// digit so that an ACL on a longer prefix, such as "outbox", does not cover it.
const ProbeSuffix = "0-outbox-relay-probe"

// Probe returns a topic's name that stands for all which the ACL covers.
func (a ACL) Probe() string {
	switch {
	case a.Name == AnyName:
		return ProbeSuffix
	case a.Prefixed:
		return a.Name + ProbeSuffix
	}
	return a.Name
}
