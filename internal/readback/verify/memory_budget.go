package verify

import (
	"context"
	"sync/atomic"

	"outbox-relay/internal/support/extsort"
)

const (
	// maxWindowMemory is the largest buffer of a Window's sorter, and minWindowMemory the smallest.
	maxWindowMemory, minWindowMemory = 2 << 20, 64 << 10
	// sharedMemory is for all Windows of a process. Between comparisons, each has its rows in one sorter.
	sharedMemory = 4 << 20
	// maxConcurrentWindows is how many Windows may hold decoded records and further sorters. It is more than one, so that a slow
	// topic does not hold up the others.
	maxConcurrentWindows = 3
)

// The budget belongs to the process, like the memory limit that it serves.
var (
	memoryUsers     atomic.Int32
	comparisonSlots = make(chan struct{}, maxConcurrentWindows)
)

// ShareMemory reserves an equal part of the process's budget for a caller that has one Window at a time.
func ShareMemory() (release func()) {
	memoryUsers.Add(1)
	return func() { memoryUsers.Add(-1) }
}

// acquireComparisonSlot blocks until a Window may compare.
func acquireComparisonSlot(ctx context.Context) (release func(), err error) {
	select {
	case comparisonSlots <- struct{}{}:
		return func() { <-comparisonSlots }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// windowBufferSize returns the buffer of one of a Window's sorters, or of its digests.
func windowBufferSize() int {
	return min(max(sharedMemory/max(int(memoryUsers.Load()), 1), minWindowMemory), maxWindowMemory)
}

func (p *runParams) newSmallSorter() *entrySorter {
	return &entrySorter{Sorter: extsort.New(p.TempDir, windowBufferSize())}
}

// newSorter returns a large sorter, unless the run shares its process with a relay.
func (p *runParams) newSorter() *entrySorter {
	if p.window != nil || p.leftovers != nil {
		return p.newSmallSorter()
	}
	return newSorter(p.TempDir)
}
