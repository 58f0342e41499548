package preflight

import (
	"maps"
	"slices"
	"strings"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/permission"
)

// need is an operation on a topic, and what follows without it.
type need struct {
	operation string
	state     State
	user      string // what needs it
}

// rowNeeds returns what the topics of rows need besides Write and Create.
func (k *cluster) rowNeeds() []need {
	switch {
	case k.plan.Audit:
		return []need{{admin.DescribeConfigs, Failed, "the audit"}, {admin.Read, Failed, "the audit"}}
	case k.plan.exactlyOnce():
		return []need{limitsNeed, {admin.Read, Warning, "repeating a lost commit"}}
	}
	return []need{limitsNeed, {admin.Read, OK, "only verify or trace"}}
}

var (
	limitsNeed      = need{admin.DescribeConfigs, Warning, "checking a record against the topic's limits"}
	deadLetterNeeds = []need{limitsNeed, {admin.Read, Failed, "counting, parking or redriving dead letters"}}
)

// lacks adds an item for each need that is denied on one of the topics. The relay publishes without them. whose ends
// the words "the user lacks Read on", for a topic.
func (k *cluster) lacks(label string, needs []need, topics []string, whose func(topic string) string) {
	for _, n := range needs {
		at := slices.IndexFunc(topics, func(topic string) bool { return k.denied[topic].Has(n.operation) })
		if at >= 0 {
			k.add(n.state, label, "the user lacks %s on %s, which %s needs", n.operation, whose(topics[at]), n.user).
				with(Tolerated).do(k.grant(), k.commands.AllowTopic(topics[at], n.operation))
		}
	}
}

func it(string) string { return "it" }

// grant returns the remedy that leads up to a command for an ACL.
func (k *cluster) grant() string {
	switch {
	case k.commands.IAM:
		return "fill in and set the IAM policy"
	case k.commands.ConfluentCloud():
		return "grant the ACL to the owner of the API key"
	case k.commands.Secured:
		return "grant the ACL, with an administrator's client settings in " + admin.ClientSettings
	}
	return "grant the ACL"
}

// unwritable adds the item for a lack of Write.
func (k *cluster) unwritable(state State, label, topic, detail string) {
	k.saidUnwritable = k.saidUnwritable || state == Failed
	k.add(state, label, "%s", detail).do(k.grant(), k.commands.AllowTopic(topic, admin.Write))
}

// mayNotCreate adds an item, and returns true, if the configuration would create the topic and the user may not.
func (k *cluster) mayNotCreate(state State, label, topic, detail string) bool {
	c := k.plan.Kafka.CreateTopics
	if !c.Enabled && !c.ByBroker || !k.denied[topic].Has(admin.Create) || !k.asker.CreationDenied(topic) {
		return false
	}
	if !c.Enabled { // a service that denies CreateTopics may still create topics by itself
		state = Warning
	}
	k.add(state, label, "%s (kafka.create_topics needs Create)", detail).
		do(k.grant(), k.commands.AllowTopic(topic, admin.Create))
	return true
}

// askAbout learns what is denied on the topics. If that fails, nothing counts as denied.
func (k *cluster) askAbout(topics []string) {
	if k.asker == nil || len(topics) == 0 {
		return
	}
	denied, err := k.asker.Topics(topics)
	if err != nil {
		k.add(Unknown, "ACLs", "cannot be checked: %v", err)
	}
	maps.Copy(k.denied, denied)
}

// groups checks the consumer group of dead-letter redrive.
func (k *cluster) groups() {
	for _, a := range k.commands.Needed() {
		if a.Resource == admin.Group && !a.Optional() && k.asker != nil && k.asker.GroupDenied(a.Name) {
			k.add(Failed, "group "+a.Name, "the user lacks Read on it, which counting or redriving dead letters needs").
				with(Tolerated).do(k.grant(), k.commands.Allow(a))
		}
	}
}

// lackedOf returns those of the operations that are denied, as words.
func lackedOf(denied permission.Denied, operations ...string) string {
	return strings.Join(slices.DeleteFunc(operations, func(o string) bool { return !denied.Has(o) }), " and ")
}
