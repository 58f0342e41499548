package problem

import "slices"

// Stored are problems that no later state would show again, so a checkpoint keeps them until they are dismissed. It is
// immutable.
type Stored []Problem

// Has reports whether a problem has that id.
func (s Stored) Has(id string) bool {
	return slices.ContainsFunc(s, func(p Problem) bool { return p.ID == id })
}

// Without returns the list without the problem of that id.
func (s Stored) Without(id string) Stored {
	return slices.DeleteFunc(slices.Clone(s), func(p Problem) bool { return p.ID == id })
}
