package verify

import (
	"cmp"
	"slices"

	"outbox-relay/internal/kafka/kafkaread"
)

// offsetSet is a set of offsets, as ranges in order that do not touch.
type offsetSet []kafkaread.Range

func isEmptyRange(r kafkaread.Range) bool { return r.From >= r.End }

func (s *offsetSet) add(from, end int64) {
	if from >= end {
		return
	}

	*s = append(*s, kafkaread.Range{From: from, End: end})
	slices.SortFunc(*s, func(a, b kafkaread.Range) int { return cmp.Compare(a.From, b.From) })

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

// firstMissingRange returns the first offsets between from and end that s lacks. The range is empty if it has all.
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
