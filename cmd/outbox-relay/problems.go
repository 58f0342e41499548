package main

import (
	"strings"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// directToConfig gives the commands of a relay that was started without --config the file that this command was given.
// That relay found its file in a directory where the caller may not be.
func (a *cli) directToConfig(cfg *config.Config, list []problem.Problem) {
	if a.file == "" {
		return
	}
	flags := problem.Flags{Config: " --config " + quote.Shell(setup.Absolute(cfg.File))}
	for i := range list {
		list[i] = list[i].Completed(func(command string) string {
			if strings.Contains(command, " --config ") {
				return command
			}
			return flags.Complete(command)
		})
	}
}
