package outboxread

import (
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rowscan"
)

// Progress is the current step of a long command. The zero value is ready, and safe for concurrent use.
type Progress struct {
	step         atomic.Pointer[string]
	count        atomic.Int64
	commitMicros atomic.Int64 // a commit time in microseconds; 0 unless the step reads the binlog
	// Table measures the table that the step reads, if any.
	Table rowscan.Meter
	// Print, if it is set before the work begins, receives the lines of Announce.
	Print func(string)
}

// Begin starts a step.
func (p *Progress) Begin(step string) {
	p.count.Store(0)
	p.commitMicros.Store(0)
	p.step.Store(&step)
}

// Count counts one row or record.
func (p *Progress) Count() { p.count.Add(1) }

// Announce says at once that a large read begins. p may be nil.
func (p *Progress) Announce(format string, args ...any) {
	if p.canAnnounce() {
		p.Print(fmt.Sprintf(format, args...))
	}
}

func (p *Progress) canAnnounce() bool { return p != nil && p.Print != nil }

func (p *Progress) setCommitTime(commitMicros int64) {
	if p != nil && commitMicros > 0 {
		p.commitMicros.Store(commitMicros)
	}
}

func (p *Progress) String() string {
	step := p.step.Load()
	if step == nil {
		return "connecting"
	}
	var parts []string // some steps only wait
	if count := p.count.Load(); count > 0 {
		parts = append(parts, fmt.Sprintf("%d so far", count))
	}
	if micros := p.commitMicros.Load(); micros > 0 {
		parts = append(parts, "at "+time.UnixMicro(micros).UTC().Format(time.RFC3339))
	}
	if t := p.Table.Progress(); t.Total > 0 {
		parts = append(parts, quote.Examined(t.Examined, t.Total, t.Left))
	}
	if len(parts) == 0 {
		return *step
	}
	return *step + ": " + strings.Join(parts, "; ")
}
