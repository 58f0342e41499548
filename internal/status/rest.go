package status

import "time"

// Rest returns how much longer than usual a background loop should wait before it takes the status after s. A status
// costs time for each stalled topic, so the loops would otherwise use more and more of the CPU that the healthy topics
// need. Rest is 0 for fewer than 100 stalled topics, and at most 5 s.
func Rest(s *Status) time.Duration {
	hundreds := len(s.Sink.Stalled) / 100
	return min(time.Duration(hundreds)*250*time.Millisecond, 5*time.Second)
}
