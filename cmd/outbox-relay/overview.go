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
	{"Set up and run", []string{"init", "check", "run"}},
	{"When something is wrong", []string{"status", "fix"}},
	{"Find rows", []string{"trace", "verify", "watch"}},
}

const firstSteps = `Start with:
  outbox-relay init DATABASE.TABLE --mysql mysql://USER@HOST \
    --brokers HOST:9092 > outbox-relay.yaml
  outbox-relay check && outbox-relay run`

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
	b.WriteString("\"outbox-relay COMMAND --help\" explains a command.\n")
	b.WriteString("\"outbox-relay help all\" lists every command, and the flags that they share.\n")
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
