package app

import "outbox-relay/internal/problem"

// CompleteAdvice adds the flags that select this run to one whole command.
func (f RunOptions) CompleteAdvice(command string) string {
	return problem.Flags{
		Config: f.Flags, Source: f.Source, Stdout: f.Sink == SinkStdout, DryRun: f.DryRun,
	}.Complete(command)
}
