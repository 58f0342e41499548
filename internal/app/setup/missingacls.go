package setup

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/config"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/permission"
	"outbox-relay/internal/problem"
)

// PublishingACLs returns the steps that grant what publishing to some topics is known to lack.
func PublishingACLs(ctx context.Context, cfg *config.Config, topics []string) problem.Steps {
	grants, _, _ := missingACLs(ctx, cfg, topics, "")
	return grants
}

// TopicACLs returns the commands that allow the operations on each topic that is known to deny one. Kafka cannot be
// asked about a pattern, so those are left out. So is a topic whose denied operations the planned commands allow.
func TopicACLs(
	ctx context.Context, cfg *config.Config, topics, planned []string, operations ...string,
) (commands []string, _ error) {
	named := slices.DeleteFunc(slices.Clone(topics), func(topic string) bool { return strings.ContainsAny(topic, "*?[") })
	if len(named) == 0 || KafkaCommands(cfg).IAM { // with IAM, each command would replace the policy of the last
		return nil, nil
	}

	_, denied, err := missingACLs(ctx, cfg, named, "")
	if err != nil {
		return nil, fmt.Errorf("cannot ask Kafka which ACLs are missing: %w", err)
	}

	writer := KafkaCommands(cfg)
	for _, topic := range named {
		missing := func(op string) bool { return denied[topic].Has(op) && !admin.Granted(writer, planned, topic, op) }
		if slices.ContainsFunc(operations, missing) {
			a := admin.ACL{Resource: admin.Topic, Name: topic, Operations: operations}
			commands = append(commands, writer.Allow(a))
		}
	}
	return commands, nil
}

// WithDeadLetterACLs returns err. If that is for the lack of an ACL, it adds the steps that grant all which the dead
// letters of a topic are known to lack.
func WithDeadLetterACLs(ctx context.Context, cfg *config.Config, topic string, err error) error {
	if !permission.Lacked(err) {
		return err
	}
	grants, _, _ := missingACLs(ctx, cfg, []string{topic}, deadletter.Group(cfg.Name))
	return problem.Wrap(err, grants...)
}

// SplitGrants separates the text of err from the steps that grant the missing ACLs, if Kafka has denied a request and
// err has no other steps. Otherwise it returns text unchanged.
func SplitGrants(text string, err error) (rest string, grants problem.Steps) {
	steps := problem.From("", err).Steps

	// The broad step is "outbox-relay check --acls", which would need the flags of the failed command.
	grants = slices.DeleteFunc(slices.Clone(steps), func(s problem.Step) bool { return s.Broad })
	isOther := func(s problem.Step) bool { return s.Command == "" || strings.HasPrefix(s.Command, "outbox-relay ") }
	if !permission.Lacked(err) || len(grants) == 0 || slices.ContainsFunc(grants, isOther) {
		return text, nil
	}
	return strings.ReplaceAll(text, "; "+steps.Line(), ""), grants
}

// missingACLs asks a broker about writing to topics, and about reading them in a group unless that is empty. After an
// error, nothing is known to be denied.
func missingACLs(
	ctx context.Context, cfg *config.Config, topics []string, group string,
) (problem.Steps, map[string]permission.Denied, error) {
	asker, err := permission.Connect(ctx, KafkaConn(cfg))
	if err != nil {
		return nil, nil, err
	}
	defer asker.Close()
	denied, err := asker.Topics(topics)
	if err != nil {
		return nil, nil, err
	}

	var wanted, missing []admin.ACL
	want := func(a admin.ACL, lacks bool) {
		wanted = append(wanted, a)
		if lacks {
			missing = append(missing, a)
		}
	}
	for _, topic := range topics {
		a, lacks := admin.Publishing(topic), denied[topic].Has(admin.Write)
		if group != "" {
			a.Operations = append(a.Operations, admin.Read)
			lacks = lacks || denied[topic].Has(admin.Read)
		}
		if create := cfg.Kafka.CreateTopics; create.Enabled || create.ByBroker {
			a.Operations = append(a.Operations, admin.Create)
			if !lacks && denied[topic].Has(admin.Create) && asker.CreationDenied(topic) {
				existing, err := asker.Visible()
				lacks = err == nil && !slices.Contains(existing, topic)
			}
		}
		want(a, lacks)
	}
	if group != "" {
		lacks, _ := asker.GroupDenied(group) // the topics' steps still help
		want(admin.ACL{Resource: admin.Group, Name: group, Operations: []string{admin.Read}}, lacks)
	}

	commands := KafkaCommands(cfg)
	needed := slices.Concat(commands.Needed(), wanted)
	commands.Needs = func() []admin.ACL { return needed } // with IAM, each command sets the whole policy
	var grants problem.Steps
	for _, a := range missing {
		grants = append(grants, problem.Run(problem.Fix, "grant the relay's user access to the "+a.Resource+" with",
			commands.Allow(a)))
	}
	return slices.CompactFunc(grants, func(a, b problem.Step) bool { return a.Command == b.Command }), denied, nil
}
