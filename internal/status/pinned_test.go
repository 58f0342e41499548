package status

import (
	"testing"

	"outbox-relay/internal/testkit/pinned"
)

// fix sends this to the relay, which may be another release.
func TestPinnedRepair(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, pinned.Filled[Repair](), `{"resolved":true,"published":1,"discarded":2,"uncounted":true}`)
}
