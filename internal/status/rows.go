package status

import (
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/status/stored"
	"outbox-relay/internal/support/quote"
)

// PossibleLoss is a possible loss as /status shows it, with the commands that resolve it. It stays until it is
// dismissed.
type PossibleLoss struct {
	loss.Loss

	Message string `json:"message"`         // what happened, and which rows may be missing
	Verify  string `json:"verify_command"`  // looks for the rows in Kafka
	Dismiss string `json:"dismiss_command"` // removes this possible loss
	// Repeat is the command that publishes the last hour of rows again after a change of the Kafka cluster, in case the
	// mirror between the clusters lagged. It is empty for other losses.
	Repeat string `json:"rewind_command,omitempty"`
	// Repair is the command that publishes the rows. It is set only if the audit has found them missing.
	Repair string `json:"repair_command,omitempty"`
}

// Problem returns the loss as an entry for Status.Problems.
func (p PossibleLoss) Problem() problem.Problem {
	found := stored.OfLoss(p.Loss, stored.Commands{
		Rewind: p.Repeat, Find: p.Verify, Publish: p.Repair, Dismiss: p.Dismiss,
	})
	found.What = p.Message
	return found
}

// DescribeLoss returns l with its message and its commands. complete, if not nil, adds flags such as --config to each
// command.
func DescribeLoss(l loss.Loss, complete func(string) string) PossibleLoss {
	c := stored.LossCommands(l)
	if complete != nil {
		c = c.Completed(complete)
	}

	return PossibleLoss{
		Loss: l, Message: quote.Terminal(l.String()),
		Verify: c.Find, Repeat: c.Rewind, Repair: c.Publish, Dismiss: c.Dismiss,
	}
}

// ProblemWithEffects returns p.Problem(), with each of the open losses that p explains added as an effect.
func (p PossibleLoss) ProblemWithEffects(open loss.List) problem.Problem {
	found := p.Problem()
	for _, l := range open {
		if p.Explains(l) {
			found.Effects = append(found.Effects, quote.Terminal(l.Detail))
			found.Includes = []problem.Code{problem.PossibleLoss}
			found.Rows.Count += stored.OfLoss(l, stored.Commands{}).Rows.Count
		}
	}
	return found
}

// UpdatedRows is a warning in /status about the rows of one table whose event was written with an UPDATE. The warning
// stays until the rows are published or the operator dismisses it. ID is the id of the problem, and not of a row. Rows
// counts all rows of the row list, which stores the ids of only its first rows.
type UpdatedRows struct {
	ID       string    `json:"id"`
	Table    string    `json:"table"`
	Rows     int64     `json:"rows"`
	FirstIDs []string  `json:"first_ids,omitempty"`
	Since    time.Time `json:"since"`
	Message  string    `json:"message"`
	Publish  string    `json:"publish_command,omitempty"` // publishes the rows whose ids are stored
	Verify   string    `json:"verify_command,omitempty"`  // finds the rows whose ids are not stored
	Dismiss  string    `json:"dismiss_command"`
}

// DescribeUpdated returns the warning for a row list. complete adds flags such as --config to each command.
func DescribeUpdated(list *rowlist.TableRows, complete func(string) string) UpdatedRows {
	c := stored.UpdatedCommands(list).Completed(complete)
	return UpdatedRows{
		ID: list.ID(), Table: list.Table, Rows: list.Count(), FirstIDs: list.FirstIDs(), Since: list.Since,
		Message: list.Message(),
		Publish: c.Publish, Verify: c.Find, Dismiss: c.Dismiss,
	}
}
