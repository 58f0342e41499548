package router

import "slices"

// maxCombinations bounds the search of unreachable. A rule with more combinations of values counts as reachable.
const maxCombinations = 4096

// unreachable reports whether earlier rules of the same table match every row that r matches, and returns one of them.
//
// A column has unlimited values, so an earlier rule with a condition on a column that r does not test never matches all
// of r's rows. r is unreachable if the other rules match every combination of its values.
func unreachable(r *rule, earlier []*rule) (by int, yes bool) {
	// Without its negated conditions r matches more rows, so the answer errs towards reachable.
	when := slices.DeleteFunc(slices.Clone(r.when), func(c condition) bool { return c.negated })
	total := 1
	for _, c := range when {
		total *= len(c.values)
		if total == 0 || total > maxCombinations {
			return 0, false
		}
	}
	row := make(map[string]string, len(when))
	yes = everyCombination(when, row, func() bool {
		for _, e := range earlier {
			if e.matchesAll(row) {
				by = e.index
				return true
			}
		}
		return false
	})
	return by, yes
}

// everyCombination puts each combination of the conditions' values into row and reports whether covered holds for all.
func everyCombination(when []condition, row map[string]string, covered func() bool) bool {
	if len(when) == 0 {
		return covered()
	}
	for v := range when[0].values {
		row[when[0].id] = v
		if !everyCombination(when[1:], row, covered) {
			return false
		}
	}
	return true
}

// matchesAll reports whether r matches every row that has these values.
func (r *rule) matchesAll(row map[string]string) bool {
	for i := range r.when {
		c := &r.when[i]
		v, known := row[c.id]
		if !known {
			return false
		}
		if _, ok := c.values[v]; ok == c.negated {
			return false
		}
	}
	return true
}
