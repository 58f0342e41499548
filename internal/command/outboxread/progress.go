package outboxread

import (
	"fmt"
	"sync/atomic"
)

// Progress is the current step of a long command. The zero value is ready, and safe for concurrent use.
type Progress struct {
	step  atomic.Pointer[string]
	count atomic.Int64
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
	count := p.count.Load()
	if count == 0 { // some steps only wait
		return *step
	}
	return fmt.Sprintf("%s: %d so far", *step, count)
}
