package saga_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/kit/saga"
)

func TestListReadsOnePageOfEachState(t *testing.T) {
	t.Parallel()
	const sagas, limit = 6000, 10
	states := []saga.State{saga.Completed, saga.Compensated, saga.Running}
	f := newFixture(t)
	f.addEnded(sagas)
	// The states take turns, and the saga with the highest id is the oldest.
	kittest.Exec(t, f.db, `UPDATE saga_instances SET state = ELT(CAST(correlation_id AS SIGNED) % 3 + 1, ?, ?, ?),
		created_at = created_at - INTERVAL CAST(correlation_id AS SIGNED) SECOND`, states[0], states[1], states[2])
	kittest.Exec(t, f.db, "ANALYZE TABLE saga_instances")

	for name, c := range map[string]struct {
		filter saga.Filter
		want   []saga.State
	}{
		"one state":        {saga.Filter{States: states[:1]}, states[:1]},
		"several states":   {saga.Filter{States: states}, states},
		"a repeated state": {saga.Filter{States: []saga.State{states[0], states[1], states[0]}}, states[:2]},
		"the open states":  {saga.Filter{}, states[2:]},
		"none old enough":  {saga.Filter{States: states, OlderThan: 100 * 365 * 24 * time.Hour}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			var got, want []string
			for n := sagas - 1; n >= 0 && len(want) < limit; n-- {
				if slices.Contains(c.want, states[n%3]) {
					want = append(want, fmt.Sprintf("%09d", n))
				}
			}

			c.filter.Limit = limit
			read := kittest.RowsRead(t, f.db, func() {
				list, err := f.List(t.Context(), c.filter)
				kittest.Must(t, err)
				for _, s := range list {
					got = append(got, s.CorrelationID)
				}
			})
			kittest.Equal(t, fmt.Sprint(got), fmt.Sprint(want))
			t.Logf("List read %d rows", read)
			if most := 15 * limit; read > most { // This includes the steps and the server's temporary tables.
				t.Errorf("want at most %d rows", most)
			}
		})
	}
}
