package preflight

import (
	"maps"
	"slices"
	"strings"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/permission"
	"outbox-relay/internal/problem/checks"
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
		return []need{limitsNeed, {admin.Read, Warning, "retrying a lost commit"}}
	}
	return []need{limitsNeed, {admin.Read, OK, "verify and trace only"}}
}

var (
	limitsNeed      = need{admin.DescribeConfigs, Warning, "checking a record against the topic's limits"}
	deadLetterNeeds = []need{limitsNeed, {admin.Read, Failed, "counting, parking or redriving dead letters"}}
)

// lacks adds an item for each need that is denied on one of the topics. The relay publishes without them. whose ends
// the words "the user lacks Read on", for a topic.
func (k *cluster) lacks(label string, needs []need, topics []string, whose func(topic string) string) {
	for _, n := range needs {
		denied := slices.DeleteFunc(slices.Clone(topics), func(topic string) bool {
			return !k.denied[topic].Has(n.operation)
		})
		if len(denied) > 0 {
			k.add(n.state, label, "the user lacks %s on %s, which is needed for %s", n.operation, whose(denied[0]), n.user).
				with(Tolerated).allow(k.grant(), k.allowTopics(n.operation, denied...)...)
		}
	}
}

// allow sets the remedy for something that the brokers have denied.
func (i *Item) allow(remedy string, commands ...string) {
	i.do(remedy, commands...)
	i.MissingACLs = commands
}

// allowTopics returns the commands for an operation on topics that deny it. They name a rule's prefix only if that is
// closed already. For example, if only outbox.event.order has ACLs, one on the prefix outbox.event. would lock
// everyone else out of outbox.event.parcel; see admin.OpenSetting. A user whose ACLs name single topics gets more of
// those.
func (k *cluster) allowTopics(operation string, topics ...string) (commands []string) {
	for _, topic := range topics {
		probe := k.commands.Probe(topic, operation)
		if k.denied[probe].Has(operation) && !slices.Contains(k.singleTopics, probe) {
			commands = appendNew(commands, k.commands.AllowRule(topic, operation))
		} else {
			commands = appendNew(commands, k.commands.AllowTopic(topic, operation))
		}
	}
	return commands
}

// appendNew appends those of the commands that the list lacks.
func appendNew(list []string, commands ...string) []string {
	for _, command := range commands {
		if !slices.Contains(list, command) {
			list = append(list, command)
		}
	}
	return list
}

func thisTopic(string) string { return "this topic" }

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
	item := k.add(state, label, "%s", detail)
	item.allow(k.grant(), k.allowTopics(admin.Write, topic)...)

	if k.denied[topic].Has(admin.Read) { // it gets an item of its own only once the topic is writable
		item.MissingACLs = appendNew(item.MissingACLs, k.allowTopics(admin.Read, topic)...)
	}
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
		allow(k.grant(), k.allowTopics(admin.Create, topic)...)
	return true
}

// askAbout learns what is denied on the topics. If that fails, nothing counts as denied.
func (k *cluster) askAbout(topics []string) {
	if k.asker == nil || len(topics) == 0 {
		return
	}
	denied, err := k.asker.Topics(topics)
	if err != nil {
		k.add(Unknown, checks.ACLs, "cannot be checked: %v", err)
	}
	maps.Copy(k.denied, denied)
}

// unasked adds the item for a request that has failed, and might have shown a missing ACL.
func (k *cluster) unasked(label, format string, args ...any) {
	k.add(Unknown, checks.ACLs, format, args...).Name = label
}

// groups checks the consumer group of dead-letter redrive.
func (k *cluster) groups() {
	for _, a := range k.commands.Needed() {
		if a.Resource != admin.Group || a.Optional() || k.asker == nil {
			continue
		}

		switch denied, err := k.asker.GroupDenied(a.Name); {
		case err != nil:
			k.unasked("group "+a.Name, "cannot be checked: %v", err)
		case denied:
			k.add(Failed, "group "+a.Name, "the user lacks Read on this group, which is needed for counting or "+
				"redriving dead letters").
				with(Tolerated).allow(k.grant(), k.commands.Allow(a))
		}
	}
}

// lackedOf returns those of the operations that are denied, as words.
func lackedOf(denied permission.Denied, operations ...string) string {
	return strings.Join(slices.DeleteFunc(operations, func(o string) bool { return !denied.Has(o) }), " and ")
}
