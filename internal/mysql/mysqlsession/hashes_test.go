package mysqlsession

import (
	"testing"

	"outbox-relay/internal/testkit/pinned"
)

// A standby of another release asks for this lock. U+A7CB has a lower case only since Unicode 16.
func TestHashInATableLockIsPinned(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, tableLock("orders", "Shop.É\uA7CB"), `"'outbox-rules/dbdfa028022e14e59da479e212fbd87c'"`)
}
