package binlog

import (
	"testing"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/servercheck"
)

// After a failback the replica has older GTIDs of the new primary.
func TestAMariaDBReplicaMissesAPrimaryThatItKnows(t *testing.T) {
	writes := new(gtid.Set)
	writes.AddRange(gtid.Range{UUID: gtid.MariaDB(0, 1), First: 21, Last: 30})
	for last, want := range map[int64]bool{10: true, 30: false} {
		m := monitor{report: &servercheck.Report{Group: "any source"}, executed: new(gtid.Set)}
		m.executed.AddRange(gtid.Range{UUID: gtid.MariaDB(0, 1), First: 1, Last: last})
		if got := m.misses(rival{before: otherPrimary{writes: writes}}); got != want {
			t.Errorf("with GTIDs up to %d: misses = %v, want %v", last, got, want)
		}
	}
}
