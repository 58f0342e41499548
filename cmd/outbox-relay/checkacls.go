package main

import (
	"fmt"
	"strings"

	"outbox-relay/internal/app/check"
	"outbox-relay/relay/preflight"
)

// checkACLs prints a script that adds the missing ACLs. Standard output has nothing else, so that a shell can read it.
func (a *cli) checkACLs(source string) error {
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

	commands, err := check.MissingACLs(items)
	if err != nil {
		return err
	}
	if len(commands) == 0 {
		fmt.Fprintln(a.err, "# No ACL is missing for the topics that Kafka lists or recent rows name.\n"+
			"# Another sender's ACLs can hide its topics. To ask about those, name each in: outbox-relay check --topics")
		return nil
	}
	_, err = fmt.Fprintln(a.out, strings.Join(commands, "\n"))
	return err
}
