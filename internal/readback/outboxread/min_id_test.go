package outboxread

import (
	"slices"
	"testing"

	"outbox-relay/internal/mysql/catalog"
)

func TestAFloorIsBelowEveryRowOfItsRange(t *testing.T) {
	for name, c := range map[string]struct {
		before, inRange []uint64
		want            []string
	}{
		"rising ids":               {[]uint64{500, 501}, []uint64{502}, []string{"`id` >= 500"}},
		"concurrent writers":       {[]uint64{502, 500}, []uint64{503, 501}, []string{"`id` >= 500"}},
		"an empty range":           {[]uint64{500}, nil, []string{"`id` >= 500"}},
		"a TRUNCATE before":        {[]uint64{500, 1}, []uint64{2}, []string{"`id` >= 1"}},
		"no INSERT":                {nil, nil, nil},
		"no INSERT before":         {nil, []uint64{500}, nil},
		"a long transaction":       {[]uint64{500}, []uint64{501, 400, 502}, nil},
		"an id that is not usable": {[]uint64{500, 0, 501}, []uint64{502}, nil},
	} {
		table := catalog.TableName{Schema: "shop", Name: "outbox"}
		floors := MinIDs{table: {Column: "id"}}
		for i, id := range slices.Concat(c.before, c.inRange) {
			if _, wanted := floors[table]; wanted {
				floors.add(table, id, i >= len(c.before))
			}
		}

		if got := floors[table].Bounds(); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
