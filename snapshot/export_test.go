package snapshot

import "time"

// SetHold sets how long a chunk may be read.
func (r *Reader) SetHold(d time.Duration) { r.hold = d }

// EndHold lets the time for the current chunk run out, and reports whether it was running.
func (r *Reader) EndHold() bool { return r.chunk.watch.Reset(0) }
