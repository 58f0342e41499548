package verify

import (
	"cmp"
	"slices"

	"outbox-relay/internal/kafka/kafkaread"
)

// A comparison reads a partition in pieces and in no fixed order, and must not read a record twice, or the record would
// be counted twice. This file keeps track of the offsets that have been read.

// offsetSet is a set of offsets, stored as sorted ranges that neither overlap nor touch. A range excludes its End.
type offsetSet []kafkaread.Range

func isEmptyRange(r kafkaread.Range) bool { return r.From >= r.End }

// add adds the offsets from from up to, but not including, end.
func (s *offsetSet) add(from, end int64) {
	if from >= end {
		return
	}

	*s = append(*s, kafkaread.Range{From: from, End: end})
	slices.SortFunc(*s, func(a, b kafkaread.Range) int { return cmp.Compare(a.From, b.From) })

	// Merge the ranges that overlap or touch.
	joined := (*s)[:1]
	for _, next := range (*s)[1:] {
		if last := &joined[len(joined)-1]; next.From <= last.End {
			last.End = max(last.End, next.End)
		} else {
			joined = append(joined, next)
		}
	}
	*s = joined
}

// firstMissingRange returns the first run of offsets in [from, end) that are not in s. For example, if s is [0, 10) and
// [20, 30), the result for [5, 40) is [10, 20). The result is empty if s has all of the offsets.
func (s offsetSet) firstMissingRange(from, end int64) kafkaread.Range {
	for _, r := range s {
		if r.From > from {
			end = min(end, r.From)
			break
		}
		from = max(from, r.End)
	}
	return kafkaread.Range{From: from, End: end}
}
