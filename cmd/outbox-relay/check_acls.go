package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/config"
	"outbox-relay/internal/app/check"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/admin"
)

// checkACLs prints a script that adds the missing ACLs. Standard output has nothing else, so that a shell can read it.
// topics are checked by name, in addition to the topics that the rules and recent rows name.
func (a *cli) checkACLs(source string, topics []string) error {
	cfg, asked, err := a.loadSources(source)
	if err != nil {
		return err
	}
	ctx, stop := interruptible()
	defer stop()

	var items []preflight.Item
	for _, one := range asked {
		report, err := check.Run(ctx, one, a.adviceFor(cfg, one))
		if err != nil {
			return err
		}
		items = append(items, report.Items...)
	}
	planned, _ := check.MissingACLs(items) // the second call returns the same error
	takenOver, err := setup.TopicACLs(ctx, asked[0], topics, planned, admin.Write, admin.DescribeConfigs, admin.Read)
	if err != nil {
		return err
	}
	items = append(items, preflight.Item{MissingACLs: takenOver})

	commands, incomplete := check.MissingACLs(items)
	if len(commands) > 0 {
		_, err = fmt.Fprintln(a.out, aclScript(commands, asked))
	} else if incomplete == nil {
		fmt.Fprintln(a.err, "# No ACL is missing for the topics that the relay can find.\n"+
			"# ACLs can hide a topic that no recent row uses. To check such topics, list them with --topics.")
	}
	return cmp.Or(err, incomplete)
}

// aclScript returns one line for each command, and a warning comment before any command that allows every topic.
func aclScript(commands []string, sources []*config.Config) string {
	lines := slices.Clone(commands)
	for _, one := range sources {
		writer := setup.KafkaCommands(one)
		for _, acl := range writer.Needed() {
			at := slices.Index(lines, writer.Allow(acl))
			if at >= 0 && acl.Resource == admin.Topic && acl.Name == admin.AnyName {
				lines[at] = "# The topic names come from the rows, so this allows every topic.\n" +
					"# To restrict it, run the command for each of your topics instead.\n" + lines[at]
			}
		}
	}
	return strings.Join(lines, "\n")
}
