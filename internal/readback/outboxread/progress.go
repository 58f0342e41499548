package outboxread

import (
	"fmt"
	"strings"
	"sync/atomic"

	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rowscan"
)

// Progress is the current step of a long command. The zero value is ready, and safe for concurrent use.
type Progress struct {
	step  atomic.Pointer[string]
	count atomic.Int64
	// Table measures the table that the step reads, if any.
	Table rowscan.Meter
}

// Begin starts a step.
func (p *Progress) Begin(step string) {
	p.count.Store(0)
	p.step.Store(&step)
}

// Count counts one row or record.
func (p *Progress) Count() { p.count.Add(1) }

func (p *Progress) String() string {
	step := p.step.Load()
	if step == nil {
		return "connecting"
	}
	var parts []string // some steps only wait
	if count := p.count.Load(); count > 0 {
		parts = append(parts, fmt.Sprintf("%d so far", count))
	}
	if t := p.Table.Progress(); t.Total > 0 {
		parts = append(parts, quote.Examined(t.Examined, t.Total, t.Left))
	}
	if len(parts) == 0 {
		return *step
	}
	return *step + ": " + strings.Join(parts, "; ")
}
