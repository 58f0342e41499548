package rowlist

import (
	"testing"
	"time"

	"outbox-relay/internal/testkit/pinned"
)

// fix reads these ids from one process, and passes them to another.
func TestPinnedProblemIDs(t *testing.T) {
	t.Parallel()
	rows := TableRows{Table: "shop.outbox", Since: time.Unix(1_700_000_000, 5), Last: 9, IDs: map[string]int64{"42": 3}}
	pinned.JSON(t, []string{rows.ID(), rows.ListedID(), rows.RowID("42")},
		`["f2d4e12c-9","f2d4e12c-9-listed","f2d4e12c-3-row"]`)
}

// A checkpoint stores the sum of these hashes.
func TestPinnedHashOfARowID(t *testing.T) {
	t.Parallel()
	if got, want := hashOf("1001"), uint64(0xfe675fe7aaee830b); got != want {
		t.Errorf("the hash is %v, want %v", got, want)
	}
}
