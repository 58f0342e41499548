package app

import (
	"cmp"
	"context"
	"slices"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
)

// Status returns the status of the source. After a failure, the status reports that failure and the pending restart.
func (r *Runner) Status() status.Status {
	// Read the failure first. A restart clears it only after it has created the next relay, so the opposite order could
	// show the failed relay without its failure.
	failure := r.pendingFailure()
	s := r.relayStatus()
	if failure == nil {
		return s
	}

	s.Ready, s.Cause, s.Reason = false, status.CauseFailed, "restarting after an error: "+status.Sentence(failure)
	s.LastError = status.Sentence(failure)
	restarting := problem.From(problem.SourceFailed, failure).After("restarting after an error: ")
	restarting.Blocks = true
	// The failed relay's last status may list other reasons why nothing is published. The failure replaces those.
	others := slices.DeleteFunc(slices.Clone(s.Problems), func(p problem.Problem) bool { return p.Blocks })
	s.Problems = problem.List(s.Name, append(others, restarting))
	return s
}

// relayStatus returns the relay's status, and adds the problems that only the runner knows about, such as a failed
// reload. It leaves out a pending restart, so it describes a failed relay as that relay last described itself.
func (r *Runner) relayStatus() status.Status {
	// Read r.reloading before r.reloadError. A reload stores its error and then clears the flag, so the opposite order
	// could miss both.
	reloading := r.reloading.Load()

	s := r.current().Status()
	s.Entry, s.Checkpoint.Location = r.entry, r.location

	more := r.tooManyTables()
	if overlaps := r.overlaps.Load(); overlaps != nil {
		more = append(more, *overlaps...)
	}
	var misfits []problem.Problem
	if found := r.misfits.Load(); found != nil {
		misfits = *found
	}
	s.Warnings = slices.Concat(s.Warnings, problem.Warnings(more), problem.Warnings(misfits))

	more = append(more, r.awaitedRenames()...)
	if failure := r.reloadError.Load(); failure != nil {
		reason := failure.Line()
		s.ReloadError, s.LastError = reason, cmp.Or(s.LastError, "the last reload failed: "+reason)
		more = append(more, status.ReloadFailed(failure.What, failure.Steps...))
	}

	if len(more)+len(misfits) > 0 {
		s.Problems = problem.List(s.Name, withMisfits(slices.Concat(s.Problems, more), misfits))
	}

	// The reload may yet fail, so the status must not say that there are no problems.
	if reloading {
		s.Checking = append(s.Checking, problem.ReloadFailed)
		if len(s.Problems) == 0 {
			s.Problems = nil
		}
	}
	return s
}

// RunJournal logs when each problem in the status opens and when it is resolved. It blocks until ctx ends, and longer
// if the relay has frozen, because the status may then never return.
func (r *Runner) RunJournal(ctx context.Context) { r.journal.Run(ctx) }
