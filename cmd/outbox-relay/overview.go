package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// usualCommands are those that "outbox-relay --help" lists, in the order in which people need them.
var usualCommands = []struct {
	title string
	names []string
}{
	{"Set up and run", []string{"schema", "init", "check", "run"}},
	{"Monitor and repair", []string{"status", "fix", "trace", "verify", "watch"}},
}

const firstSteps = `To publish a table without a configuration file:
  MYSQL_PASSWORD=... outbox-relay run DATABASE.TABLE \
    --mysql mysql://USER@HOST --brokers HOST:9092 --set source.start=snapshot`

// overview returns the help of the root command, which fits a terminal of 80 by 24 characters.
func overview(root *cobra.Command) string {
	summaries := map[string]string{}
	for _, c := range root.Commands() {
		summaries[c.Name()] = c.Short
	}
	var b strings.Builder
	b.WriteString("outbox-relay publishes the rows of MySQL outbox tables to Kafka.\n")
	for _, group := range usualCommands {
		fmt.Fprintf(&b, "\n%s:\n", group.title)
		for _, name := range group.names {
			fmt.Fprintf(&b, "  %-8s %s\n", name, summaries[name])
		}
	}
	fmt.Fprintf(&b, "\n%s\n\n", firstSteps)
	b.WriteString("Add --help to a command for details. \"outbox-relay help all\" lists them all.\n")
	return b.String()
}

// useOverview makes the overview the help of the root command, and moves the list of all commands to "help all".
func useOverview(root *cobra.Command) {
	fullHelp := root.HelpFunc()
	root.SetHelpFunc(func(c *cobra.Command, args []string) {
		if c != root {
			fullHelp(c, args)
			return
		}
		fmt.Fprint(c.OutOrStdout(), overview(root))
	})

	root.InitDefaultHelpCmd()
	help, _, _ := root.Find([]string{"help"}) // it was just added
	help.Short = `Explain a command, or list them all with "help all"`
	explain := help.Run
	help.Run = func(c *cobra.Command, args []string) {
		if !slices.Equal(args, []string{"all"}) {
			explain(c, args)
			return
		}
		root.InitDefaultHelpFlag()
		root.InitDefaultVersionFlag()
		fullHelp(root, nil)
	}
}
