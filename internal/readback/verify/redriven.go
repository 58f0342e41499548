package verify

import (
	"cmp"
	"context"
	"slices"

	"outbox-relay/internal/repair/redrive"
)

// offsetRange is some consecutive offsets of a partition, including both ends.
type offsetRange struct{ first, last int64 }

// loadRedriven finds the dead letters of a topic that redrive has published. They are no longer pending, so during a
// possible loss they must not explain why a row has no record.
func (r *run) loadRedriven(ctx context.Context, t *topic) {
	if len(r.losses) == 0 || t.Partitions == 0 || r.OpenDeadLetters == nil {
		return
	}
	t.redriven = map[int32][]offsetRange{}
	q, err := r.OpenDeadLetters(ctx, t.name)
	if err == nil {
		defer q.Close()
		err = q.List(ctx, t.addRedriven)
	}
	if err != nil {
		r.note("rows that were redriven from %s count as dead-lettered, even if their records are lost: %v", t.name, err)
	}
}

func (t *topic) addRedriven(e *redrive.Entry) error {
	at := e.Location
	switch ranges := t.redriven[at.Partition]; {
	case e.State != redrive.Published:
	case len(ranges) > 0 && ranges[len(ranges)-1].last+1 == at.Offset:
		ranges[len(ranges)-1].last++
	default:
		t.redriven[at.Partition] = append(ranges, offsetRange{at.Offset, at.Offset})
	}
	return nil
}

func (t *topic) wasRedriven(partition int32, offset int64) bool {
	ranges := t.redriven[partition]
	i, _ := slices.BinarySearchFunc(ranges, offset, func(r offsetRange, at int64) int { return cmp.Compare(r.last, at) })
	return i < len(ranges) && ranges[i].first <= offset
}
