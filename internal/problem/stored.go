package problem

import "slices"

// Stored is a list of problems that a checkpoint keeps until an operator dismisses them. They report past events, such
// as a restored server, which the relay could not detect again after a restart. A Stored is never modified, because
// checkpoints share it.
type Stored []Problem

// Has reports whether the list has a problem with the given id.
func (s Stored) Has(id string) bool {
	return slices.ContainsFunc(s, func(p Problem) bool { return p.ID == id })
}

// Without returns a copy of the list without the problem that has the given id.
func (s Stored) Without(id string) Stored {
	return slices.DeleteFunc(slices.Clone(s), func(p Problem) bool { return p.ID == id })
}
