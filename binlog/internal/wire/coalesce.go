package wire

import "time"

const (
	// largeRead is the size of a read after which the coalescer waits for more data.
	largeRead = 16 << 10
	// coalescedBytes is how much data it waits for.
	coalescedBytes = 128 << 10
	// coalesceTime bounds the wait. Timers can fire a millisecond late.
	coalesceTime = time.Millisecond
)
