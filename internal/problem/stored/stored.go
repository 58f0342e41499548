// Package stored owns the problems that a checkpoint keeps until they are dismissed. Whatever shows, dismisses or
// copies them goes through one table, so that no command can forget a kind.
package stored

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/table/rulehistory"
)

// kind is one place in a checkpoint that holds problems. Its functions replace a field, and never change what that
// refers to, because checkpoints share their lists.
type kind struct {
	describe func(c *checkpoint.Checkpoint) []problem.Problem
	dismiss  func(c *checkpoint.Checkpoint, id string) (found bool)
	copyTo   func(from, to *checkpoint.Checkpoint)
	// equal is needed only for the kinds of a Session.
	equal func(a, b *checkpoint.Checkpoint) bool
}

var (
	updatedRows = rowListKind(func(c *checkpoint.Checkpoint) *rowlist.List { return &c.Updated }, ofUpdated)
	skippedRows = rowListKind(func(c *checkpoint.Checkpoint) *rowlist.List { return &c.Skipped }, OfSkipped)
	filledRows  = filledRowsKind()

	// A running relay has other owners for the possible losses, which outlive a session, and for the renames.
	sessionKinds = []kind{generalProblems, skippedRows, updatedRows, filledRows, earlyDeletes, highestIDs}
	allKinds     = slices.Concat([]kind{renamedTables, losses}, sessionKinds)
)

// Problems returns all problems of c. Their commands lack the flags of a run. c may be nil.
func Problems(c *checkpoint.Checkpoint) []problem.Problem { return describe(c, allKinds...) }

// SessionProblems is Problems for the kinds that a Session keeps. c may be nil.
func SessionProblems(c *checkpoint.Checkpoint) []problem.Problem { return describe(c, sessionKinds...) }

// NonAlerting is Problems for the kinds that raise no alert and hold nothing back. c may be nil.
func NonAlerting(c *checkpoint.Checkpoint) []problem.Problem {
	return describe(c, generalProblems, filledRows)
}

func describe(c *checkpoint.Checkpoint, kinds ...kind) (problems []problem.Problem) {
	if c == nil {
		return nil
	}
	for _, k := range kinds {
		problems = append(problems, k.describe(c)...)
	}
	return problems
}

// Dismiss removes the problem with that id from c, and reports whether there was one.
func Dismiss(c *checkpoint.Checkpoint, id string) bool { return dismiss(c, id, allKinds...) }

func dismiss(c *checkpoint.Checkpoint, id string, kinds ...kind) (found bool) {
	for _, k := range kinds {
		found = k.dismiss(c, id) || found
	}
	return found
}

// Has reports whether Dismiss would find a problem. c may be nil.
func Has(c *checkpoint.Checkpoint, id string) bool {
	return c != nil && Dismiss(new(*c), id)
}

// CopyProblems copies all problems to another checkpoint. The renamed tables take the whole RuleHistory along.
func CopyProblems(from, to *checkpoint.Checkpoint) {
	for _, k := range allKinds {
		k.copyTo(from, to)
	}
}

var losses = kind{
	describe: func(c *checkpoint.Checkpoint) (problems []problem.Problem) {
		for _, l := range c.Losses {
			problems = append(problems, OfLoss(l, LossCommands(l)))
		}
		return problems
	},
	dismiss: func(c *checkpoint.Checkpoint, id string) bool {
		found := c.Losses.Has(id)
		c.Losses = c.Losses.Without(id)
		return found
	},
	copyTo: func(from, to *checkpoint.Checkpoint) { to.Losses = from.Losses },
}

// rowListKind returns the kind of one list of rows.
func rowListKind(field func(*checkpoint.Checkpoint) *rowlist.List, of func(*rowlist.TableRows) problem.Problem) kind {
	return kind{
		describe: func(c *checkpoint.Checkpoint) (problems []problem.Problem) {
			for _, n := range *field(c) {
				problems = append(problems, of(&n))
			}
			return problems
		},
		dismiss: func(c *checkpoint.Checkpoint, id string) (found bool) {
			*field(c), found = field(c).Without(id)
			return found
		},
		copyTo: func(from, to *checkpoint.Checkpoint) { *field(to) = *field(from) },
		equal:  func(a, b *checkpoint.Checkpoint) bool { return field(a).Equal(*field(b)) },
	}
}

// filledRowsKind leaves out a notice whose rows are all listed as skipped. Kafka has no placeholders of those, and the
// operator was told to correct them.
func filledRowsKind() kind {
	k := rowListKind(func(c *checkpoint.Checkpoint) *rowlist.List { return &c.Filled }, ofFilled)
	k.describe = func(c *checkpoint.Checkpoint) (problems []problem.Problem) {
		for _, n := range c.Filled {
			if !slices.ContainsFunc(c.Skipped, n.Within) {
				problems = append(problems, ofFilled(&n))
			}
		}
		return problems
	}
	return k
}

var generalProblems = kind{
	describe: func(c *checkpoint.Checkpoint) (problems []problem.Problem) {
		for _, p := range c.Incidents {
			problems = append(problems, withFinishStep(p))
		}
		return problems
	},
	dismiss: func(c *checkpoint.Checkpoint, id string) bool {
		found := c.Incidents.Has(id)
		c.Incidents = c.Incidents.Without(id)
		return found
	},
	copyTo: func(from, to *checkpoint.Checkpoint) { to.Incidents = from.Incidents },
	equal: func(a, b *checkpoint.Checkpoint) bool {
		return slices.EqualFunc(a.Incidents, b.Incidents, func(x, y problem.Problem) bool { return x.ID == y.ID })
	},
}

// earlyDeletes are no problem themselves. They decide how a possible loss can end, so they go where that goes.
var earlyDeletes = kind{
	describe: func(*checkpoint.Checkpoint) []problem.Problem { return nil },
	dismiss:  func(*checkpoint.Checkpoint, string) bool { return false },
	copyTo:   func(from, to *checkpoint.Checkpoint) { to.EarlyDeletes = from.EarlyDeletes },
	equal:    func(a, b *checkpoint.Checkpoint) bool { return a.EarlyDeletes.Equal(b.EarlyDeletes) },
}

// highestIDs are no problem either. They change with the position, so they need no save of their own.
var highestIDs = kind{
	describe: func(*checkpoint.Checkpoint) []problem.Problem { return nil },
	dismiss:  func(*checkpoint.Checkpoint, string) bool { return false },
	copyTo:   func(from, to *checkpoint.Checkpoint) { to.HighestIDs = maps.Clone(from.HighestIDs) },
	equal:    func(_, _ *checkpoint.Checkpoint) bool { return true },
}

// maxGeneralProblems bounds Checkpoint.Incidents.
const maxGeneralProblems = 4

// NewProblem returns a problem for Checkpoint.Incidents. Its id follows from the code and the key.
func NewProblem(code problem.Code, what, key string, steps ...problem.Step) *problem.Problem {
	p := problem.New(code, what, steps...)
	sum := sha256.Sum256(fmt.Append(nil, code, key))
	p.ID, p.Since = fmt.Sprintf("%x", sum[:4]), time.Now().UTC()
	return &p
}

// AddProblem adds p to c, in place of the oldest incident if there is no room. It reports whether p is new.
func AddProblem(c *checkpoint.Checkpoint, p problem.Problem) bool {
	if c.Incidents.Has(p.ID) {
		return false
	}
	kept := c.Incidents[max(len(c.Incidents)+1-maxGeneralProblems, 0):]
	c.Incidents = append(slices.Clone(kept), p)
	return true
}

var renamedTables = kind{
	describe: func(c *checkpoint.Checkpoint) []problem.Problem {
		if renames := unwatchedRenamesOf(c); len(renames) > 0 {
			return []problem.Problem{OfUnwatchedRenames(renames, c.Tables)}
		}
		return nil
	},
	dismiss: func(c *checkpoint.Checkpoint, id string) bool {
		renames := unwatchedRenamesOf(c)
		if !renames.HaveID(id) {
			return false
		}
		c.RuleHistory = renames.DismissedIn(c.RuleHistory)
		return true
	},
	copyTo: func(from, to *checkpoint.Checkpoint) { to.RuleHistory = from.RuleHistory },
}

func unwatchedRenamesOf(c *checkpoint.Checkpoint) rulehistory.UnwatchedRenames {
	return rulehistory.RenamesOf(rulehistory.Decode(c.RuleHistory)).Strays(c.Tables).WithRows()
}
