package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// ClientSettings is the file that the commands for a secured cluster expect, with an administrator's TLS and SASL
// settings. The relay's own would not do: its user may not add ACLs.
const ClientSettings = "admin.properties"

// Relay is what the commands depend on besides the connection settings. The zero value is valid.
type Relay struct {
	// Name is the relay's name.
	Name string
	// IAM is set if the relay logs in to Amazon MSK with IAM. Kafka ACLs have no effect then.
	IAM bool
	// Needs returns all ACLs of the relay's configuration. It may be nil.
	Needs func() []ACL
	// DeadLetterTopics are the topics of the poison policies.
	DeadLetterTopics []string
}

// Commands writes shell commands for one cluster and one user. What it cannot know is a placeholder in <>, unquoted so
// that a shell refuses the command until it is filled in.
type Commands struct {
	Relay
	// Brokers are the bootstrap addresses, separated by commas.
	Brokers string
	// Secured is set if the brokers use TLS or SASL.
	Secured bool
	// User is the name in the relay's principal, or empty if it is unknown.
	User string
	// IdentityPool is the pool of an OAuth login to Confluent Cloud.
	IdentityPool string
}

// ConfluentCloud reports whether the cluster is in Confluent Cloud, where ACLs belong to the owner of an API key.
func (c Commands) ConfluentCloud() bool { return strings.Contains(c.Brokers, ".confluent.cloud:") }

func (c Commands) tool(name string) string {
	command := name + " --bootstrap-server " + quote.Shell(c.Brokers)
	if c.Secured {
		command += " --command-config " + ClientSettings
	}
	return command
}

// CreateTopic returns the command that creates a topic. A count below 1 means the broker's default.
func (c Commands) CreateTopic(topic string, partitions, replicas int, settings ...string) string {
	command := c.tool("kafka-topics.sh") + " --create --topic " + quote.Shell(topic)
	if partitions > 0 {
		command += fmt.Sprintf(" --partitions %d", partitions)
	}
	if replicas > 0 {
		command += fmt.Sprintf(" --replication-factor %d", replicas)
	}
	if replicas > 2 {
		command += fmt.Sprintf(" --config min.insync.replicas=%d", replicas-1)
	}
	return command + repeated("--config", settings)
}

// deadLetterSettings keep a dead letter for 30 days, and the value of a row that is too large for a usual topic. Some
// managed services refuse a larger limit than this one.
var deadLetterSettings = []string{"retention.ms=2592000000", "max.message.bytes=8388608"}

// CreateRowTopic returns the command that creates a topic for rows or dead letters, as durable as that number of
// brokers allows. A count below 1 means the broker's default.
func (c Commands) CreateRowTopic(topic string, partitions, brokers int) string {
	var settings []string
	if slices.Contains(c.DeadLetterTopics, topic) {
		settings = deadLetterSettings
	}
	return c.CreateTopic(topic, partitions, min(3, brokers), settings...)
}

// AlterTopic returns the command that changes one setting, written as key=value.
func (c Commands) AlterTopic(topic, setting string) string {
	return c.tool("kafka-configs.sh") + " --alter --entity-type topics --entity-name " + quote.Shell(topic) +
		" --add-config " + setting
}

// Needed returns the ACLs of the configuration, or nil if they are unknown.
func (c Commands) Needed() []ACL {
	if c.Needs == nil {
		return nil
	}
	return c.Needs()
}

// AllowTopic returns the command that gives the user an operation on a topic that has denied it, and whatever else the
// configuration needs there. It names only that topic, and so takes nothing from other users; see OpenSetting.
func (c Commands) AllowTopic(topic, operation string) string {
	a := c.neededFor(topic, operation)
	if !c.IAM { // a policy affects no other user
		a.Name, a.Prefixed = topic, false
	}
	return c.Allow(a)
}

// AllowRule is AllowTopic for all topics of the same rule. It is harmless only if the name that Probe returns is denied
// too. It names every topic of the cluster only for that name itself.
func (c Commands) AllowRule(topic, operation string) string {
	a := c.neededFor(topic, operation)
	if a.Name == AnyName && topic != a.Probe() {
		return c.AllowTopic(topic, operation)
	}
	return c.Allow(a)
}

// Granted reports whether one of the commands adds an ACL of the configuration that allows an operation on a topic.
func Granted(c Commands, commands []string, topic, operation string) bool {
	return slices.ContainsFunc(c.Needed(), func(a ACL) bool {
		allows := a.Resource == Topic && a.covers(topic) && slices.Contains(a.Operations, operation)
		return allows && slices.Contains(commands, c.Allow(a))
	})
}

// Probe returns the name that shows whether the topics of AllowRule are closed already.
func (c Commands) Probe(topic, operation string) string { return c.neededFor(topic, operation).Probe() }

// FindMissing follows the step for one ACL, since they are usually lost together.
var FindMissing = problem.Run(problem.Find, "to print the commands for all missing ACLs, run",
	"outbox-relay check --acls")

// AllowSteps returns the advice for a denied topic, for callers that cannot ask about the probe. If the ACL that the
// configuration needs covers other topics too, they have probably lost it as well, so check --acls comes first.
func (c Commands) AllowSteps(topic, operation string) problem.Steps {
	one := problem.Run(problem.Fix, "allow it with", c.AllowTopic(topic, operation))
	if c.IAM { // one policy has them all
		return problem.Steps{one}
	}

	all := problem.Run(problem.Fix, "print the commands for all missing ACLs, and then run them as a Kafka administrator",
		FindMissing.Command)
	all.Broad = true
	if c.AllowRule(topic, operation) == one.Command {
		return problem.Steps{one, all}
	}

	one.Text = "or allow only topic " + topic + " with"
	return problem.Steps{all, one}
}

// neededFor returns the narrowest ACL of the configuration that has an operation on a topic.
func (c Commands) neededFor(topic, operation string) ACL {
	var best ACL
	for _, a := range c.Needed() {
		closer := best.Resource == "" || best.Name == AnyName || len(a.Name) > len(best.Name)
		if a.Resource == Topic && a.covers(topic) && slices.Contains(a.Operations, operation) && closer {
			best = a
		}
	}
	if best.Resource == "" {
		best = Publishing(topic)
		if !slices.Contains(best.Operations, operation) {
			best.Operations = []string{operation}
		}
	}
	return best
}

// Allow returns the command that adds an ACL. With IAM it is the same for each needed one: it sets the whole policy.
func (c Commands) Allow(a ACL) string {
	switch {
	case c.IAM:
		return c.putPolicy(a)
	case c.ConfluentCloud():
		return c.confluentACL(a)
	}
	principal := "User:<user>"
	if c.User != "" {
		principal = quote.Shell("User:" + c.User)
	}
	command := c.tool("kafka-acls.sh") + " --add --allow-principal " + principal
	command += repeated("--operation", a.Operations) + " --" + a.Resource
	if a.Name != "" {
		command += " " + quote.Shell(a.Name)
	}
	if a.Prefixed {
		command += " --resource-pattern-type prefixed"
	}
	return command
}

// confluentWords are the words that Confluent's CLI spells differently, apart from case.
var confluentWords = map[string]string{
	Group: "consumer-group", Cluster: "cluster-scope",
	DescribeConfigs: "describe-configs", IdempotentWrite: "idempotent-write",
}

func (c Commands) confluentACL(a ACL) string {
	spell := func(word string) string { return cmp.Or(confluentWords[word], strings.ToLower(word)) }
	owner := "--service-account <service-account-id>"
	if c.IdentityPool != "" {
		owner = "--principal " + quote.Shell("User:"+c.IdentityPool)
	}
	operations := quote.Join(a.Operations, ",", spell)
	command := "confluent kafka acl create --allow " + owner + " --operations " + operations +
		" --" + spell(a.Resource)
	if a.Name != "" {
		command += " " + quote.Shell(a.Name)
	}
	if a.Prefixed {
		command += " --prefix"
	}
	return command
}

// repeated returns a flag once for each value, each after a space.
func repeated(flag string, values []string) string {
	var b strings.Builder
	for _, value := range values {
		b.WriteString(" " + flag + " " + value)
	}
	return b.String()
}
