package problem

import (
	"testing"

	"outbox-relay/internal/testkit/pinned"
)

// Both instances of a pair must give a problem the same id, also during an upgrade. U+1FAE9 is newer than Unicode 15.
func TestHashInAProblemIDIsPinned(t *testing.T) {
	t.Parallel()
	p := Problem{Code: TopicStalled, Reason: "denied", Topic: "orders", Subject: "é\U0001FAE9"}
	list := []Problem{p, p}
	assignIDs("relay", list)
	pinned.JSON(t, []string{list[0].ID, list[1].ID}, `["d498145a","97f9efd8"]`)
}
