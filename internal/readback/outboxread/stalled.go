package outboxread

import (
	"slices"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
)

// HandledDuringStall reports whether the relay is done with an INSERT after its checkpoint. A stalled topic keeps the
// checkpoint back while the other topics go on, and a restart does not publish their rows again.
func (r *Row) HandledDuringStall(c *checkpoint.Checkpoint, topic string) bool {
	if c.Stalled == nil || r.Micros > c.Stalled.LatestMicros {
		return false
	}

	published := c.Stalled.Through
	for _, waiting := range c.Stalled.Waiting {
		if slices.Contains(waiting.Topics, topic) {
			published = waiting.Through
		}
	}
	id, err := gtid.Parse(string(r.Position))
	return err == nil && published != nil && published.Contains(id)
}
