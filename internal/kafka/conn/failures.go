package conn

import (
	"errors"
	"maps"
	"slices"
	"strings"
)

// Failures has the latest error of each broker that cannot be used, by address. An error that named only one of three
// unreachable brokers would send an operator to that broker, instead of to the network.
type Failures map[string]*Error

// Extend returns err with the addresses of the other brokers that fail for the same cause. If there are none, or err
// is not about a connection, it returns err unchanged.
func (f Failures) Extend(err error) error {
	first, ok := errors.AsType[*Error](err)
	if !ok {
		return err
	}

	same := Failures{first.Addr: first}
	for addr, e := range f {
		if e.Cause == first.Cause {
			same[addr] = e
		}
	}
	if len(same) == 1 {
		return err
	}

	// The text must not depend on which broker happened to fail last.
	addrs := slices.Sorted(maps.Keys(same))
	extended := *same[addrs[0]]
	extended.what += ", and the same applies to " + strings.Join(addrs[1:], ", ")
	return &extended
}

// Merge joins the errors of several brokers, and states each cause once. It returns nil if errs is empty.
func Merge(errs []error) error {
	failed := Failures{}
	for _, err := range errs {
		if e, ok := errors.AsType[*Error](err); ok {
			failed[e.Addr] = e
		}
	}

	// The order of concurrent dials is random, but the message should stay the same from one attempt to the next.
	errs = slices.SortedFunc(slices.Values(errs), func(a, b error) int { return strings.Compare(a.Error(), b.Error()) })
	var merged []error
	for _, err := range errs {
		if !slices.ContainsFunc(merged, func(other error) bool { return Cause(other) == Cause(err) }) {
			merged = append(merged, failed.Extend(err))
		}
	}
	return errors.Join(merged...)
}
