package rowscan

import (
	"cmp"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
)

const (
	// maxWindow is how many rows a statement reads at most. A sort counts them twice as examined.
	maxWindow = 50_000
	// firstWindow is smaller, because the table may not be in memory.
	firstWindow = 10_000
	// windowTime is how long a window should take. An ALTER TABLE waits that long, and INSERTs wait behind the ALTER.
	windowTime = 250 * time.Millisecond
	// leastTimedWindow is the least size that windowTime causes. The rest of the time is then the network's.
	leastTimedWindow = 1000
	// maxStalls is how often in a row a window of one row may time out.
	maxStalls = 20
)

// pace adapts the size of a window to the server's speed. The zero value is ready.
type pace struct {
	size    int // 0 before the first window
	ceiling int // after a timeout, the size that is regained only slowly; otherwise 0
	stalls  int
}

func (p *pace) rows() int { return cmp.Or(p.size, firstWindow) }

// succeeded notes how long a window took.
func (p *pace) succeeded(took time.Duration) {
	size := p.rows()
	switch {
	case took < windowTime/2:
		size = min(2*size, maxWindow)
	case took > windowTime && size > leastTimedWindow:
		size = max(int(time.Duration(size)*windowTime/took), leastTimedWindow)
	}
	if p.ceiling > 0 {
		size = min(size, p.ceiling)
		p.ceiling = min(p.ceiling+p.ceiling/16+1, maxWindow)
	}
	p.size, p.stalls = size, 0
}

// timedOut prepares another attempt, and reports whether one is worthwhile.
func (p *pace) timedOut(c *mysqlconn.Conn) bool {
	if size := p.rows(); size > 1 {
		p.size, p.ceiling = max(size/4, 1), size/2
		return true
	}
	p.stalls++
	return c.ExtendQueryLimit() || p.stalls < maxStalls
}
