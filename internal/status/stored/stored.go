// Package stored handles the problems that a checkpoint keeps until they are dismissed, such as possible losses and
// skipped rows. The relay could not detect these problems again after a restart, so they must never be dropped by
// accident.
//
// Each kind of problem has its own field in checkpoint.Checkpoint. This file has one list of those kinds, and all code
// that shows, dismisses or copies stored problems iterates over that list, so that no command can overlook a kind.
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

// kind has the operations on one field of a checkpoint. The functions may assign a new value to the field, but must
// never modify the slice or map that is in it, because several checkpoints share those values.
type kind struct {
	describe func(c *checkpoint.Checkpoint) []problem.Problem
	dismiss  func(c *checkpoint.Checkpoint, id string) (found bool)
	copyTo   func(from, to *checkpoint.Checkpoint)
	// equal reports whether the field is the same in both checkpoints, so that no save is needed. Only sessionKinds have
	// this function.
	equal func(a, b *checkpoint.Checkpoint) bool
}

var (
	updatedRows = rowListKind(func(c *checkpoint.Checkpoint) *rowlist.List { return &c.Updated }, ofUpdated)
	skippedRows = rowListKind(func(c *checkpoint.Checkpoint) *rowlist.List { return &c.Skipped }, OfSkipped)
	filledRows  = filledRowsKind()

	// sessionKinds are the kinds that a Session maintains. A running relay keeps the other two kinds elsewhere: the
	// possible losses must outlive a session, and the renamed tables are part of the rule history.
	sessionKinds = []kind{generalProblems, skippedRows, updatedRows, filledRows, earlyDeletes, highestIDs}
	allKinds     = slices.Concat([]kind{renamedTables, losses}, sessionKinds)
)

// Problems returns all problems that are stored in c, which may be nil. Their commands do not yet have flags such as
// --config.
func Problems(c *checkpoint.Checkpoint) []problem.Problem { return describe(c, allKinds...) }

// SessionProblems is like Problems, but returns only the kinds that a Session maintains. c may be nil.
func SessionProblems(c *checkpoint.Checkpoint) []problem.Problem { return describe(c, sessionKinds...) }

func describe(c *checkpoint.Checkpoint, kinds ...kind) (problems []problem.Problem) {
	if c == nil {
		return nil
	}

	for _, k := range kinds {
		problems = append(problems, k.describe(c)...)
	}
	return problems
}

// Dismiss removes the problem with the given id from c, and reports whether c had that problem.
func Dismiss(c *checkpoint.Checkpoint, id string) bool { return dismiss(c, id, allKinds...) }

func dismiss(c *checkpoint.Checkpoint, id string, kinds ...kind) (found bool) {
	for _, k := range kinds {
		found = k.dismiss(c, id) || found
	}
	return found
}

// Has reports whether c, which may be nil, has a problem with the given id. It tries to dismiss the id in a copy of c,
// so it accepts exactly the same ids as Dismiss.
func Has(c *checkpoint.Checkpoint, id string) bool {
	return c != nil && Dismiss(new(*c), id)
}

// CopyProblems copies all stored problems from one checkpoint to another. It copies the whole RuleHistory, because the
// renamed tables are stored there.
func CopyProblems(from, to *checkpoint.Checkpoint) {
	for _, k := range allKinds {
		k.copyTo(from, to)
	}
}

// losses is the kind for the possible losses.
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

// rowListKind returns the kind for a field that holds row lists. field returns the address of that field, and the
// function "of" converts one table's row list to a problem.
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

// filledRowsKind returns the kind for Checkpoint.Filled, which lists rows that were updated soon after their INSERT, so
// that Kafka may have only a placeholder. A table's list is not shown if all its rows are also listed as skipped. Those
// rows were never published, and their updates are the corrections that the operator was asked to make.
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

// generalProblems is the kind for Checkpoint.Incidents. That field holds complete problem.Problem values, which report
// a lost checkpoint or a restored server.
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

// earlyDeletes is the kind for the tables in which rows are deleted before they are published. They are not a problem
// themselves. But `fix` uses them to decide how a possible loss can be resolved, so they must be copied together with
// the losses.
var earlyDeletes = kind{
	describe: func(*checkpoint.Checkpoint) []problem.Problem { return nil },
	dismiss:  func(*checkpoint.Checkpoint, string) bool { return false },
	copyTo:   func(from, to *checkpoint.Checkpoint) { to.EarlyDeletes = from.EarlyDeletes },
	equal:    func(a, b *checkpoint.Checkpoint) bool { return a.EarlyDeletes.Equal(b.EarlyDeletes) },
}

// highestIDs is the kind for the highest id of each table, with which the relay detects that MySQL 5.7 reuses ids. They
// are not a problem either. They always count as equal, because they change only when the position advances, and that
// causes a save anyway. The map is cloned because a Session modifies it in place.
var highestIDs = kind{
	describe: func(*checkpoint.Checkpoint) []problem.Problem { return nil },
	dismiss:  func(*checkpoint.Checkpoint, string) bool { return false },
	copyTo:   func(from, to *checkpoint.Checkpoint) { to.HighestIDs = maps.Clone(from.HighestIDs) },
	equal:    func(_, _ *checkpoint.Checkpoint) bool { return true },
}

// maxGeneralProblems limits the length of Checkpoint.Incidents.
const maxGeneralProblems = 4

// NewProblem returns a problem to pass to AddProblem. Its id is a hash of code and key, so an event that is detected
// twice with the same key is stored only once.
func NewProblem(code problem.Code, what, key string, steps ...problem.Step) *problem.Problem {
	p := problem.New(code, what, steps...)
	sum := sha256.Sum256(fmt.Append(nil, code, key))
	p.ID, p.Since = fmt.Sprintf("%x", sum[:4]), time.Now().UTC()
	return &p
}

// AddProblem adds p to c.Incidents, and drops the oldest problem if that list is full. It returns false, and changes
// nothing, if the list already has a problem with the same id.
func AddProblem(c *checkpoint.Checkpoint, p problem.Problem) bool {
	if c.Incidents.Has(p.ID) {
		return false
	}

	kept := c.Incidents[max(len(c.Incidents)+1-maxGeneralProblems, 0):]
	c.Incidents = append(slices.Clone(kept), p)
	return true
}

// renamedTables is the kind for tables that a rename has left without a rule. All of them are shown as one problem.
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

// unwatchedRenamesOf returns the renames in c's rule history that have left a table without a rule. It includes only
// tables that have received rows since, and whose problem has not been dismissed. Strays selects the tables that the
// rules (c.Tables) no longer cover, and WithRows applies the other two conditions.
func unwatchedRenamesOf(c *checkpoint.Checkpoint) rulehistory.UnwatchedRenames {
	return rulehistory.RenamesOf(rulehistory.Decode(c.RuleHistory)).Strays(c.Tables).WithRows()
}
