package relay

import (
	"cmp"
	"fmt"
	"strings"
	"unicode/utf8"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/loss"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/updated"
)

// This file lists the rows that the poison policy or an operator has skipped, or whose dead letters have expired.

// maxSkippedIDs is low, because a policy may skip rows every day and each save stores the ids.
const maxSkippedIDs = 100

// expiringLetters is a DeadLetterBacklog that notices when Kafka deletes a pending dead letter.
type expiringLetters interface {
	OnExpired(note func(...updated.Finding))
}

// noteDropped records a skipped row.
func (n *notices) noteDropped(bad *Poison) {
	found := updated.Finding{Table: bad.Table, Reason: updated.Reason(bad.Reason), Rows: 1}
	if bad.ID != "" && utf8.ValidString(bad.ID) {
		found.ID = loss.ID(bad.ID)
	}
	n.note(found)
}

// DescribeSkipped returns an entry of Checkpoint.Skipped as a problem, without the flags of a run.
func DescribeSkipped(n *updated.Notice) problem.Problem {
	reasons := make([]string, len(n.Reasons))
	for i, reason := range n.Reasons {
		reasons[i] = string(reason)
	}
	p := problem.Problem{
		ID: n.ID(), Code: problem.RowsSkipped, Since: n.Since,
		What: fmt.Sprintf("%s %s skipped (%s)",
			n.Named(), quote.Plural(n.Count(), "was", "were"), strings.Join(reasons, ", ")),
		Rows: problem.Rows{Count: n.Count(), Table: n.Table, FirstIDs: n.FirstIDs()},
	}
	if len(n.IDs) > 0 {
		p.Steps = append(p.Steps, problem.Run(problem.Publish,
			"correct the row, its rule or its topic, and publish it from its table with", n.Rows().RepairCommand()))
	}
	if n.Unlisted > 0 {
		p.Steps = append(p.Steps, problem.Run(problem.Find, "to find the rows whose ids are not stored, run",
			"outbox-relay verify --all --table "+quote.Shell(cmp.Or(n.Table, "%.%"))))
	}
	p.Steps = append(p.Steps,
		problem.Run(problem.Finish, "afterwards, or to do without them, run", "outbox-relay dismiss "+p.ID))
	return p
}

// describeDropped adds the stored skipped rows. It must follow describeAudit, which never passes the checkpoint.
func (r *Relay) describeDropped(found *findings) {
	_, skipped := r.history.storedNotices()
	for _, n := range skipped {
		found.add(DescribeSkipped(&n))
	}
}
