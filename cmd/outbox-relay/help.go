package main

import (
	"cmp"
	"strings"

	"github.com/spf13/cobra"

	"outbox-relay/config"
)

// guide is added to the help of a command.
type guide struct {
	example string // lines to copy
	touches string // what it reads and changes, and whether it may be used while a relay runs
}

// guides are keyed by command name.
var guides = map[string]guide{
	"status": {
		`  outbox-relay status
  outbox-relay status --json | jq .lag_seconds`,
		"asks the relay on this machine over http.address. Safe at any time.",
	},
	"pause": {
		`  outbox-relay pause
  outbox-relay pause --source shard1`,
		"changes the running relay and its checkpoint.",
	},
	"resume": {
		`  outbox-relay resume
  outbox-relay resume --source shard1`,
		"changes the running relay and its checkpoint.",
	},
	"checkpoint show": {
		`  outbox-relay checkpoint show
  outbox-relay checkpoint show --sink kafka --json | jq -er .gtid_set`,
		"reads the checkpoint. Safe while a relay runs.\n\n" +
			"Exit codes: 0 shown, 1 there is none or it is unusable, 6 its store cannot be read, 64 usage, 78 configuration.",
	},
	"checkpoint set": {
		`  outbox-relay checkpoint set '3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5' --dry-run
  outbox-relay checkpoint set "$(cat position)" --source shard1`,
		"replaces the checkpoint. Refused while a relay of this name runs anywhere.\n\n" +
			"Exit codes: 0 set, 1 refused or failed, 64 usage, 78 configuration.",
	},
	"checkpoint reset": {
		`  outbox-relay checkpoint reset
  outbox-relay checkpoint reset --offline`,
		"removes the checkpoint. Refused while a relay of this name runs anywhere.\n\n" +
			"Exit codes: 0 removed, 1 refused or failed, 64 usage, 78 configuration.",
	},
	"dead-letter list": {
		`  outbox-relay dead-letter list
  outbox-relay dead-letter list --all --json | jq -r .reason | sort | uniq -c`,
		"reads the dead-letter topic. Safe while a relay runs.\n\n" +
			"Exit codes: 0 listed, 6 the dead letters cannot be read, 64 usage, 78 configuration.",
	},
	"dead-letter redrive": {
		`  outbox-relay dead-letter redrive --dry-run
  outbox-relay dead-letter redrive --topic outbox.dead-letter`,
		"writes records, consumer group offsets and those rows. Safe while a relay runs; run one at a time.\n\n" +
			"Exit codes: 0 all published, 1 some were not, 64 usage, 78 configuration.",
	},
	"config print": {
		`  outbox-relay config print
  OUTBOX_RELAY__KAFKA__LINGER=5ms outbox-relay config print --set kafka.compression=zstd`,
		"combines the file, the environment and the flags as the relay would, and connects to no server.\n\n" +
			"Exit codes: 0 success, 64 usage error, 78 configuration error.",
	},
	"config example": {
		`  outbox-relay config example > outbox-relay.yaml`,
		"reads no configuration and connects to no server.",
	},
	"version": {
		`  outbox-relay version`,
		"reads no configuration and connects to no server.",
	},
}

// teach adds the guides to the commands' help.
func teach(root *cobra.Command) {
	for name, g := range guides {
		c, _, err := root.Find(strings.Fields(name))
		if err != nil {
			panic(err) // a guide for a command that is gone
		}
		if g.example != "" {
			c.Example = g.example
		}
		c.Long = cmp.Or(c.Long, c.Short+".")
		text, codes, found := strings.Cut(g.touches, "\n\n")
		c.Long += "\n\nIt " + text
		if found {
			c.Long += "\n\n" + codes
		}
	}
}

// complete offers the values of flags to the shell.
func (a *cli) complete(root *cobra.Command) {
	_ = root.MarkPersistentFlagFilename("config", "yaml", "yml") // fails for a flag that is not there
	_ = root.RegisterFlagCompletionFunc("set", func(_ *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return setCompletions(typed), cobra.ShellCompDirectiveNoSpace | cobra.ShellCompDirectiveNoFileComp
	})
	each(root, func(c *cobra.Command) {
		if c.Flags().Lookup("source") != nil {
			_ = c.RegisterFlagCompletionFunc("source", a.sourceCompletions)
		}
	})
}

// each calls f for a command and all below it.
func each(c *cobra.Command, f func(*cobra.Command)) {
	f(c)
	for _, below := range c.Commands() {
		each(below, f)
	}
}

// setCompletions returns keys, or a key's choices after the equals sign.
func setCompletions(typed string) (offers []string) {
	path, _, valued := strings.Cut(typed, "=")
	for _, k := range config.Keys() {
		switch {
		case !valued && strings.HasPrefix(k.Path, typed):
			offers = append(offers, k.Path+"=")
		case valued && k.Path == path:
			for _, choice := range k.Choices {
				offers = append(offers, path+"="+choice)
			}
		}
	}
	return offers
}

// sourceCompletions returns the entries of sources, if the configuration can be read.
func (a *cli) sourceCompletions(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	cfg, err := a.load()
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	var names []string
	for _, s := range cfg.Sources {
		names = append(names, s.Name)
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}
