package verify

import (
	"context"
	"sync/atomic"

	"outbox-relay/internal/support/extsort"
)

// A comparison sorts its rows and records with sorters, which fill a buffer in memory and then spill to disk. The
// audit's comparisons (each a Window) run inside the relay, and one process may audit many sources. With a full-sized
// buffer for every sorter, the audits could exceed the relay's memory limit.
//
// This file therefore divides a fixed budget among the audits, and limits how many Windows compare at the same time.
// For example, with 8 audited sources each sorter gets 4 MiB / 8 = 512 KiB.

const (
	// maxWindowMemory and minWindowMemory are the largest and the smallest buffer of one sorter of a Window.
	maxWindowMemory, minWindowMemory = 2 << 20, 64 << 10
	// sharedMemory is divided among the audits of the process. A Window that is not comparing needs only one buffer, for
	// its rows.
	sharedMemory = 4 << 20
	// maxConcurrentWindows is how many Windows may compare at once. Comparing needs extra memory, for fetched records and
	// further sorters. The limit is more than one so that a slow topic does not delay the other audits.
	maxConcurrentWindows = 3
)

// These variables are global because the memory limit applies to the whole process.
var (
	memoryUsers     atomic.Int32 // the number of callers of ShareMemory that have not released their share
	comparisonSlots = make(chan struct{}, maxConcurrentWindows)
)

// ShareMemory reserves an equal share of the process's budget for the caller, which may have one Window at a time. The
// caller calls release when it needs no more Windows.
func ShareMemory() (release func()) {
	memoryUsers.Add(1)
	return func() { memoryUsers.Add(-1) }
}

// acquireComparisonSlot blocks until fewer than maxConcurrentWindows are comparing, or until ctx ends. Unless it
// returns an error, the caller must call release.
func acquireComparisonSlot(ctx context.Context) (release func(), err error) {
	select {
	case comparisonSlots <- struct{}{}:
		return func() { <-comparisonSlots }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// windowBufferSize returns the size in bytes of one buffer of a Window, given the current number of shares.
func windowBufferSize() int {
	return min(max(sharedMemory/max(int(memoryUsers.Load()), 1), minWindowMemory), maxWindowMemory)
}

// newSmallSorter returns a sorter whose buffer is one share of the budget.
func (p *runParams) newSmallSorter() *entrySorter {
	return &entrySorter{Sorter: extsort.New(p.TempDir, windowBufferSize())}
}

// newSorter returns a sorter for the comparison that p describes. The sorter is small for the audit and for leftover
// rows, because those comparisons may run inside the relay. Otherwise it has the full size.
func (p *runParams) newSorter() *entrySorter {
	if p.audit != nil || p.leftovers != nil {
		return p.newSmallSorter()
	}
	return newSorter(p.TempDir)
}
