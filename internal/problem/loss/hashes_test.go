package loss

import (
	"testing"
	"time"

	"outbox-relay/internal/testkit/pinned"
)

// A loss that is detected again after an upgrade must keep its id. U+20C1 is newer than Unicode 15.
func TestHashInALossIDIsPinned(t *testing.T) {
	t.Parallel()
	bare := Loss{Reason: Purged, To: time.Unix(2, 0)}
	full := Loss{
		Reason: KafkaCluster, From: time.Unix(1, 0), To: time.Unix(2, 0), Rewind: time.Unix(3, 0),
		Tables: []string{"shop.outbox", "订单.\u20C1"}, Topics: []string{"orders"},
		Rows: []Rows{{Table: "shop.outbox", Key: []string{"uuid"}, IDs: NewIDRanges([]IDRange{{First: 4, Last: 9}})}},
	}
	pinned.JSON(t, []string{merge(bare, bare).ID, merge(full, full).ID}, `["1744567b","74dfe9c2"]`)
}
