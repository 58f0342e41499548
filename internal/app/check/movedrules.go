package check

import (
	"slices"

	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/router"
)

// withoutTracesOfPreviousSource removes the warnings that only say that another source has been publishing a table
// whose rule is moving here: that source's poller, and the rows that await its cleanup. moving has those tables.
func withoutTracesOfPreviousSource(items []preflight.Item, moving []string) []preflight.Item {
	return slices.DeleteFunc(items, func(i preflight.Item) bool {
		isTrace := i.ID.Name == checks.Pollers || i.ID.Name == checks.OldRowsOf
		return isTrace && i.State == preflight.Warning && router.Watches(moving, i.ID.Subject)
	})
}
