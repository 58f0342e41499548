package main

import (
	"strings"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// mostProblems is how many problems a command prints. /status has all.
const mostProblems = 20

// printProblems prints each problem with its id, its effects and its steps, and an empty line after it.
func printProblems(b *strings.Builder, list []problem.Problem) {
	line := labelled(b, 0, 12)
	for _, p := range list[:min(len(list), mostProblems)] {
		printMessage(line, p.ID, p.What)
		label := "  effect"
		for _, effect := range p.Effects {
			printMessage(line, label, effect)
			label = ""
		}
		for _, step := range p.Steps.Shown() {
			printStep(line, step)
		}
		line("  runbook", "%s", p.Code.Runbook())
		b.WriteString("\n")
	}
	if more := len(list) - mostProblems; more > 0 {
		line("", "and %s; --json lists all", quote.Count(more, "more problem"))
		b.WriteString("\n")
	}
}

// printStep prints the command on a line of its own, so that it can be copied.
func printStep(line lineFunc, step problem.Step) {
	label := "  " + string(step.Kind)
	if step.Command == "" {
		printMessage(line, label, step.Text)
		return
	}
	printMessage(line, label, step.Text+":", step.Command)
}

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
