package outboxread

import (
	"slices"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
)

// A row whose INSERT is after the relay's checkpoint normally counts as not yet published. A stalled topic breaks that
// rule: the checkpoint stays before the topic's first held row, while the relay continues to publish the other topics.
// The checkpoint's field Stalled records how far those topics have come. Code that counts the rows in flight, such as
// verify, uses this file to exclude the rows that the relay has already handled.

// HandledDuringStall reports whether the relay has finished with r, a row from the binlog that is after the checkpoint
// c and belongs to topic. If so, the relay will not publish the row again, even after a restart.
func (r *Row) HandledDuringStall(c *checkpoint.Checkpoint, topic string) bool {
	// A transaction that was committed after LatestMicros has not been read. If its GTID is in the sets below, the server
	// has reused that GTID.
	if c.Stalled == nil || r.Micros > c.Stalled.LatestMicros {
		return false
	}

	// Each stalled topic has its own position, which is nil if the topic is still at the checkpoint. Stalled.Through
	// applies to all other topics.
	published := c.Stalled.Through
	for _, waiting := range c.Stalled.Waiting {
		if slices.Contains(waiting.Topics, topic) {
			published = waiting.Through
		}
	}

	id, err := gtid.Parse(string(r.Position))
	return err == nil && published != nil && published.Contains(id)
}
