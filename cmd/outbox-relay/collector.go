package main

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// garbageRoom is how much may always be allocated between two collections.
const garbageRoom = 5 << 20

// keepRoomForGarbage raises the collector's limit for as long as the live data nearly fills it. Beside a full buffer,
// an audit can cause that, and so can the failed rows that wait for their cleanup. The collector would then run
// without a pause, and publishing would crawl. It looks again after each collection.
func keepRoomForGarbage(limit int64) {
	debug.SetMemoryLimit(max(limit, neededMemory()+garbageRoom))
	runtime.AddCleanup(new([32]byte), keepRoomForGarbage, limit) // a smaller object could share its block with a live one
}

// neededMemory returns the part of the runtime's memory that the last collection could not free.
func neededMemory() int64 {
	samples := []metrics.Sample{
		{Name: "/memory/classes/total:bytes"},
		{Name: "/gc/heap/live:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"},
		{Name: "/memory/classes/heap/free:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
	}
	metrics.Read(samples)
	total, live, heap := samples[0], samples[1], samples[2:]
	needed := total.Value.Uint64() + live.Value.Uint64()
	for _, part := range heap {
		needed -= part.Value.Uint64()
	}
	return int64(needed)
}
