package main

import (
	"slices"

	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/status"
)

// checkRunning names what keeps the running relay from publishing. Only that relay knows the rows that it has met.
func checkRunning(cfg *config.Config, name string, f setup.RunOptions) []preflight.Item {
	v, _, err := fetchStatus(cfg)
	if err != nil || only(v, name) != nil {
		return nil
	}
	items := stopItems(&v.Sources[0])
	f.CompleteItems(items)
	return items
}

// stopItems returns a relay's halt, or else its first problem that holds up rows. It is a warning, because the checked
// configuration may mend it.
func stopItems(s *status.Status) []preflight.Item {
	item := preflight.Item{
		ID: checks.ID{Name: "publishing"}, Area: "running relay", State: preflight.Warning,
		Steps: problem.Steps{problem.Run(problem.Fix, "to see how to resolve this, run", "outbox-relay status")},
	}
	blocking := slices.IndexFunc(s.Problems, func(p problem.Problem) bool { return p.Blocks })
	switch {
	case s.Halt != nil:
		item.Name, item.Detail = "halted", s.Halt.Message
	case blocking >= 0:
		item.Name, item.Detail = "publishing", s.Problems[blocking].What
	default:
		return nil
	}
	return []preflight.Item{item}
}
