package main

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"

	"outbox-relay/config"
	"outbox-relay/internal/tracing"
)

const (
	// garbageRoom is how much may always be allocated between two collections.
	garbageRoom = 5 << 20
	// garbagePercent replaces Go's default of 100. A collection occupies every processor for milliseconds, which delays
	// the rows of that moment. The live data is usually so small that the default would collect every few seconds.
	garbagePercent = 400
)

// limitMemory sets the garbage collector's memory limit to what the configuration needs, and lets the collector use
// that memory. GOMEMLIMIT and GOGC take precedence.
func limitMemory(cfg *config.Config) {
	const (
		base      = 20 << 20 // code, stacks, connection buffers and one request per broker being encoded
		perSource = 2 << 20  // for each further source: connections and their buffers

		perAudit = 1700 << 10 // for each further audit: its binlog reader and connections
	)
	limit := base + int64(cfg.Limits.Buffer) + perSource*int64(max(len(cfg.Sources)-1, 0))
	if cfg.Audit.Enabled {
		limit += perAudit * int64(max(len(cfg.Sources)-1, 0))
	}
	if cfg.Tracing.Enabled {
		limit += tracing.Memory
	}

	if os.Getenv("GOMEMLIMIT") == "" {
		keepRoomForGarbage(limit)
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(garbagePercent)
	}
}

// keepRoomForGarbage raises the collector's limit for as long as the live data nearly fills it. Beside a full buffer,
// an audit can cause that, and so can thousands of stalled topics or the failed rows that wait for their cleanup. The
// collector would then run without a pause, and publishing would crawl. It looks again after each collection.
func keepRoomForGarbage(limit int64) {
	debug.SetMemoryLimit(max(limit, neededMemory()))
	runtime.AddCleanup(new([32]byte), keepRoomForGarbage, limit) // a smaller object could share its block with a live one
}

// neededMemory returns the part of the runtime's memory that the last collection could not free, plus room for garbage.
// A collection's cost follows the data that contains pointers, so the room does too. Buffers and large rows add none.
func neededMemory() int64 {
	samples := []metrics.Sample{
		{Name: "/memory/classes/total:bytes"},
		{Name: "/gc/heap/live:bytes"},
		{Name: "/gc/scan/heap:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"},
		{Name: "/memory/classes/heap/free:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
	}
	metrics.Read(samples)
	total, live, withPointers, heap := samples[0], samples[1], samples[2], samples[3:]
	needed := total.Value.Uint64() + live.Value.Uint64() + max(garbageRoom, 2*withPointers.Value.Uint64())
	for _, part := range heap {
		needed -= part.Value.Uint64()
	}
	return int64(needed)
}
