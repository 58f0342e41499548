package preflight

import (
	"fmt"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// Grant is a MySQL privilege that the relay's account needs, with the reason.
type Grant struct {
	Privileges string `json:"privileges"` // REPLICATION SLAVE
	On         string `json:"on"`         // *.* or a quoted name
	Why        string `json:"why"`
}

// SQL returns the statement that grants the privilege to an account, such as 'relay'@'%'.
func (g Grant) SQL(account string) string {
	privileges := g.Privileges
	if comment, ok := onlyOn[privileges]; ok {
		privileges = "USAGE " + comment + " , " + privileges + " */"
	}
	return fmt.Sprintf("GRANT %s ON %s TO %s;", privileges, g.On, account)
}

// onlyOn has the version comment for each privilege that only some servers know, so that one script runs on all.
var onlyOn = map[string]string{
	"XA_RECOVER_ADMIN": "/*!80000", "SESSION_VARIABLES_ADMIN": "/*!80014", "SLAVE MONITOR": "/*M!", "BINLOG ADMIN": "/*M!",
}

// SourceGrants returns the privileges needed to read the tables from the source. See also [CheckpointGrant].
func SourceGrants(tables []router.TableName) []Grant {
	grants := []Grant{
		{"REPLICATION SLAVE", "*.*", "to read the binlog; nothing works without it"},
		{"REPLICATION CLIENT", "*.*", "to see filters, stopped replication, replica delay and binlog retention headroom"},
		{"XA_RECOVER_ADMIN", "*.*", "to see prepared XA transactions at a first start; needed only with XA"},
	}
	for _, t := range tables {
		grants = append(grants, tableGrant(t))
	}
	return grants
}

// tableGrant is the privilege to read a table, or the databases of a pattern.
func tableGrant(t router.TableName) Grant {
	return Grant{"SELECT", servercheck.Table(t).GrantTarget(),
		"to look up the table and its columns (required under binlog_row_metadata=MINIMAL), and for snapshots"}
}

// CheckpointGrant is the privilege to keep checkpoints in a table of the schema.
func CheckpointGrant(schema string) Grant {
	return Grant{"SELECT, INSERT, UPDATE, DELETE, CREATE", binlog.QuoteName(schema) + ".*",
		"to keep the checkpoint (checkpoint.store: mysql); CREATE for the first start, DELETE for checkpoint reset"}
}

// ACL is a Kafka ACL that the relay's user needs, with the reason.
type ACL struct {
	Resource   string   `json:"resource"` // topic, group, transactional-id or cluster
	Name       string   `json:"name,omitempty"`
	Prefixed   bool     `json:"prefixed,omitempty"` // all names that begin with Name
	Operations []string `json:"operations"`
	Why        string   `json:"why"`
}

// Command returns the shell command that adds the ACL. An empty user becomes a placeholder.
func (a ACL) Command(brokers, user string) string {
	principal := "User:<user>"
	if user != "" {
		principal = quote.Shell("User:" + user)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "kafka-acls.sh --bootstrap-server %s --add --allow-principal %s", quote.Shell(brokers), principal)
	for _, o := range a.Operations {
		b.WriteString(" --operation " + o)
	}
	b.WriteString(" --" + a.Resource)
	if a.Name != "" {
		b.WriteString(" " + quote.Shell(a.Name))
	}
	if a.Prefixed {
		b.WriteString(" --resource-pattern-type prefixed")
	}
	return b.String()
}

// writing returns the ACL for publishing to a topic.
func writing(topic string) ACL {
	return ACL{Resource: "topic", Name: topic, Operations: []string{"Write", "Describe", "DescribeConfigs"},
		Why: "to publish, and to know the topic's limits before a record is sent"}
}

// ACLs returns all ACLs that a run needs. group is the consumer group in which dead-letter redrive stores its progress,
// or empty to omit it.
func ACLs(o Options, group string) []ACL {
	var all []ACL
	literal := false
	seen := map[string]bool{}
	for _, u := range (&plan{Options: o}).topics() {
		a := writing(u.Topic)
		if u.Topic == "" {
			a = patterned(u.Template)
		}
		if o.Kafka.CreateTopics.Enabled || o.Kafka.CreateTopics.ByBroker {
			a.Operations = append(a.Operations, "Create")
			a.Why += "; Create for kafka.create_topics"
		}
		a.Operations = append(a.Operations, "Read")
		if o.Audit {
			a.Why += "; Read for the audit"
		} else {
			a.Why += "; Read is optional, for verify"
		}
		if seen[a.Name] {
			continue
		}
		seen[a.Name] = true
		literal = literal || !a.Prefixed
		all = append(all, a)
	}
	if !literal {
		all = append(all, ACL{Resource: "cluster", Operations: []string{"IdempotentWrite"},
			Why: "to get a producer ID from brokers older than Kafka 2.8"})
	}
	for _, topic := range o.DeadLetterTopics {
		if seen[topic] {
			continue
		}
		seen[topic] = true
		a := writing(topic)
		a.Operations = append(a.Operations, "Read")
		a.Why = "to publish dead letters; Read for poison.park_keys and for dead-letter list and redrive"
		if o.Kafka.CreateTopics.Enabled || o.Kafka.CreateTopics.ByBroker {
			a.Operations = append(a.Operations, "Create")
		}
		all = append(all, a)
	}
	if len(o.DeadLetterTopics) > 0 && group != "" {
		all = append(all, ACL{Resource: "group", Name: group, Operations: []string{"Read"},
			Why: "to record which dead letters were redriven"})
	}
	if c := o.CheckpointTopic; c != nil {
		all = append(all,
			ACL{Resource: "topic", Name: c.Topic, Operations: []string{"Read", "Write", "Describe", "DescribeConfigs", "Create"},
				Why: "to keep the checkpoint; Create for the first start"},
			ACL{Resource: "transactional-id", Name: c.Name, Operations: []string{"Write", "Describe"},
				Why: "to keep other instances of this name from writing"})
	}
	return all
}

// patterned returns the ACL for topics whose names come from rows. It covers all names with the template's prefix.
func patterned(template string) ACL {
	prefix, _, _ := strings.Cut(template, "{")
	prefix, _, _ = strings.Cut(prefix, "$") // Debezium's ${routedByValue} or $1; no topic's name has a dollar sign
	a := writing(prefix)
	a.Prefixed = prefix != ""
	if prefix == "" {
		a.Name = "*"
	}
	a.Why += ": names come from rows (" + template + ")"
	return a
}
