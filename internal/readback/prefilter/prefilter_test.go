package prefilter_test

import (
	"encoding/binary"
	"maps"
	"math/rand/v2"
	"testing"

	"outbox-relay/internal/readback/prefilter"
	"outbox-relay/internal/testkit/sandbox"
)

type member struct {
	side         prefilter.Side
	content, row uint64
}

func TestOnlyOneRowWithEqualRecordsIsCleared(t *testing.T) {
	t.Parallel()
	row, table, insert := member{side: prefilter.Row}, member{side: prefilter.TableRow}, member{side: prefilter.Insert}
	record, other := member{side: prefilter.Record}, member{side: prefilter.Record, content: 1}
	shapes := []struct {
		members []member
		cleared bool
		rest    int
	}{
		{members: []member{row, record}, cleared: true},
		{members: []member{table, insert, record}, cleared: true},
		{members: []member{table, insert, record, record}, cleared: true},
		{members: []member{record, other}},
		{members: []member{row}, rest: 1},
		{members: []member{table, insert}, rest: 2},
		{members: []member{table, record}, rest: 2},
		{members: []member{insert, record}, rest: 2},
		{members: []member{row, other}, rest: 2},
		{members: []member{row, other, record}, rest: 3},
		{members: []member{row, row, record, record}, rest: 4},
		{members: []member{row, table, insert, record}, rest: 4},
		{members: []member{table, {side: prefilter.Insert, row: 1}, record}, rest: 3},
		{members: []member{table, {side: prefilter.Insert, content: 1}, record}, rest: 3},
		{members: []member{row, record, {side: prefilter.NeedsComparison}}, rest: 2},
		{members: []member{record, {side: prefilter.NeedsComparison}}, rest: 1},
	}
	for _, memory := range []int{64 << 20, 64 << 10, 1 << 10} { // without a file, with one, and with several rounds
		random := rand.New(rand.NewPCG(1, uint64(memory)))
		var adds []func() error
		var cleared int64
		s, want := prefilter.New(t.TempDir(), memory), map[uint64]int{}
		for range 8000 {
			group, shape := random.Uint64(), shapes[random.IntN(len(shapes))]
			for _, m := range shape.members {
				d := prefilter.Digest{Group: group, Content: m.content, Row: m.row}
				adds = append(adds, func() error { return s.Add(m.side, d, binary.BigEndian.AppendUint64(nil, group)) })
			}
			if shape.cleared {
				cleared++
			} else if shape.rest > 0 {
				want[group] = shape.rest
			}
		}
		for _, i := range random.Perm(len(adds)) {
			sandbox.Require(t, adds[i]())
		}
		got := map[uint64]int{}
		n, err := s.Match(t.Context(), func(d prefilter.Digest, data []byte) error {
			if got[d.Group]++; binary.BigEndian.Uint64(data) != d.Group {
				t.Errorf("an item of group %x has the data %x", d.Group, data)
			}
			return nil
		})
		s.Close()
		if err != nil || n != cleared || !maps.Equal(got, want) {
			t.Errorf("with %d bytes: %d of %d cleared, %d of %d groups left, %v", memory, n, cleared, len(got), len(want), err)
		}
	}
}
