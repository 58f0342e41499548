package main

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// reportPeriod is the longest silence of a start. The script compile has the same.
const reportPeriod = 15 * time.Second

// progress is how far a start is. Its fields are safe for concurrent use.
type progress struct {
	compiled            atomic.Int64 // packages of the relay
	relay, mysql, kafka atomic.Bool  // set when that part is ready
}

// describe names the parts that are not ready. fetched is what the servers have added to the cache, in bytes.
func (p *progress) describe(fetched int64) string {
	var parts, servers []string
	if !p.relay.Load() {
		parts = append(parts, fmt.Sprintf("the relay (packages compiled: %d)", p.compiled.Load()))
	}
	if !p.mysql.Load() {
		servers = append(servers, "MySQL")
	}
	if !p.kafka.Load() {
		servers = append(servers, "Kafka")
	}

	if len(servers) > 0 {
		part := strings.Join(servers, " and ")
		if megabytes := fetched / 1e6; megabytes > 0 {
			part += fmt.Sprintf(" (the cache has grown by %d MB)", megabytes)
		}
		parts = append(parts, part)
	}
	return "waiting for " + strings.Join(parts, ", ")
}

// reportProgress prints a line in each reportPeriod until stop is called: the description if it has changed, and
// otherwise for how long it has not.
func reportProgress(s *screen, describe func() string) (stop func()) {
	ended, gone := make(chan struct{}), make(chan struct{})
	go func() { // ends with stop
		defer close(gone)
		tick := time.NewTicker(reportPeriod)
		defer tick.Stop()

		var before string
		var unchanged time.Duration
		for {
			select {
			case <-ended:
				return
			case <-tick.C:
			}

			if now := describe(); now != before {
				before, unchanged = now, 0
				s.note("%s", now)
			} else {
				unchanged += reportPeriod
				s.note("no change for %.0f s", unchanged.Seconds())
			}
		}
	}()
	return func() { close(ended); <-gone }
}

// cacheSize returns the bytes in the cache folder. Files that come and go meanwhile are left out.
func cacheSize() (bytes int64) {
	dir, err := sandbox.CacheDir()
	if err != nil {
		return 0
	}
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return nil //nolint:nilerr // it is an estimate
		}
		if info, err := d.Info(); err == nil {
			bytes += info.Size()
		}
		return nil
	})
	return bytes
}
