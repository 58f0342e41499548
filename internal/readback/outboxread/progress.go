package outboxread

import (
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rowscan"
)

// Progress tracks what a long command, such as verify or replay, is doing. The working code calls Begin for each step
// and Count for each row or record. Meanwhile, another goroutine can call String to show the user a progress line. The
// zero value is ready to use, and is safe for concurrent use.
type Progress struct {
	step         atomic.Pointer[string] // the description of the current step; nil before the first step
	count        atomic.Int64           // the rows or records that the step has processed
	commitMicros atomic.Int64           // the commit time that the step has reached in the binlog, or 0
	// Table measures the progress through the table that the step is reading, if any.
	Table rowscan.Meter
	// Print receives the lines from Announce. It is optional, and must be set before the work begins.
	Print func(string)
}

// Begin starts a new step with the given description, and resets the count.
func (p *Progress) Begin(step string) {
	p.count.Store(0)
	p.commitMicros.Store(0)
	p.step.Store(&step)
}

// Count adds one row or record to the count of the current step.
func (p *Progress) Count() { p.count.Add(1) }

// Announce immediately prints a line that tells the user that a large read is starting. It does nothing if p or p.Print
// is nil.
func (p *Progress) Announce(format string, args ...any) {
	if p.canAnnounce() {
		p.Print(fmt.Sprintf(format, args...))
	}
}

func (p *Progress) canAnnounce() bool { return p != nil && p.Print != nil }

// setCommitTime records how far the step has read the binlog. p may be nil.
func (p *Progress) setCommitTime(commitMicros int64) {
	if p != nil && commitMicros > 0 {
		p.commitMicros.Store(commitMicros)
	}
}

// String returns the progress line: the description of the current step, followed by whatever has been measured.
func (p *Progress) String() string {
	step := p.step.Load()
	if step == nil {
		return "connecting"
	}

	var parts []string // stays empty for a step that only waits
	if count := p.count.Load(); count > 0 {
		parts = append(parts, fmt.Sprintf("%d so far", count))
	}
	if micros := p.commitMicros.Load(); micros > 0 {
		parts = append(parts, "at "+quote.UTC(time.UnixMicro(micros)))
	}
	if t := p.Table.Progress(); t.Total > 0 {
		parts = append(parts, quote.Examined(t.Examined, t.Total, t.Left))
	}

	if len(parts) == 0 {
		return *step
	}
	return *step + ": " + strings.Join(parts, "; ")
}
