package preflight

import (
	"slices"
	"strings"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/router"
)

// ACLs returns all ACLs that a run needs, and then the optional ones. group is the consumer group in which dead-letter
// redrive stores its progress, or empty to omit it.
func ACLs(o Options, group string) []admin.ACL {
	var all, optional []admin.ACL
	add := func(list *[]admin.ACL, a admin.ACL) {
		at := slices.IndexFunc(*list, func(b admin.ACL) bool {
			return b.Resource == a.Resource && b.Name == a.Name && b.Prefixed == a.Prefixed
		})
		if at < 0 {
			*list = append(*list, a)
			return
		}
		for _, operation := range a.Operations {
			if earlier := &(*list)[at]; !slices.Contains(earlier.Operations, operation) {
				earlier.Operations = append(earlier.Operations, operation)
			}
		}
	}
	creates := o.Kafka.CreateTopics.Enabled || o.Kafka.CreateTopics.ByBroker
	for _, u := range (&plan{Options: o}).topics() {
		a := publishing(u)
		if creates {
			a.Operations = append(a.Operations, admin.Create)
			a.Why += "; Create for kafka.create_topics"
		}
		switch {
		case o.Audit:
			a.Operations = append(a.Operations, admin.Read)
			a.Why += "; Read for the audit"
		case o.exactlyOnce():
			a.Operations = append(a.Operations, admin.Read)
			a.Why += "; Read to retry a lost commit, and for verify"
		default:
			reading := a
			reading.Operations, reading.Why = []string{admin.Read}, "optional: for verify and trace"
			add(&optional, reading)
		}
		add(&all, a)
	}
	for _, topic := range o.DeadLetterTopics {
		a := admin.Publishing(topic)
		a.Operations = append(a.Operations, admin.Read)
		a.Why = "to publish dead letters; Read for poison.park_keys and for dead-letter list and redrive"
		if creates {
			a.Operations = append(a.Operations, admin.Create)
		}
		add(&all, a)
	}
	if len(o.DeadLetterTopics) > 0 && group != "" {
		add(&all, admin.ACL{Resource: admin.Group, Name: group, Operations: []string{admin.Read},
			Why: "to record which dead letters were redriven"})
	}
	if c := o.CheckpointTopic; c != nil {
		add(&all, admin.CheckpointTopic(c.Topic))
		add(&all, admin.Transactions(c.Name))
	}
	return append(all, optional...)
}

func (o *Options) exactlyOnce() bool {
	return o.CheckpointTopic != nil && o.CheckpointTopic.RowTopics != nil
}

// publishing returns the ACL for a rule's topic. If names come from rows, it covers all with the template's prefix.
func publishing(u router.TopicUse) admin.ACL {
	if u.Topic != "" {
		return admin.Publishing(u.Topic)
	}
	a := admin.Publishing(prefixOf(u))
	a.Prefixed = a.Name != ""
	a.Why += ": the topic names come from the rows (" + u.Template + ")"
	if !a.Prefixed {
		a.Name = admin.AnyName
		a.Why += ", so this allows every topic; to restrict it, run the command for each of your topics instead"
	}
	return a
}

// prefixOf returns what all topics of a rule begin with. It may be empty.
func prefixOf(u router.TopicUse) string {
	template := u.Template
	if !u.Table.IsPattern() {
		template = strings.NewReplacer("{@database}", u.Table.Schema, "{@table}", u.Table.Name).Replace(template)
	}
	prefix, _, _ := strings.Cut(template, "{")
	prefix, _, _ = strings.Cut(prefix, "$") // Debezium's ${routedByValue} or $1; no topic's name has a dollar sign
	return prefix
}
