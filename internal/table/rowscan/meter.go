package rowscan

import (
	"context"
	"sync"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
)

// Meter follows one pass through a table at a time. The zero value is ready, and safe for concurrent use. A nil Meter
// measures nothing.
type Meter struct {
	mu        sync.Mutex
	began     time.Time
	examined  int64
	total     int64
	estimated bool // total is set, or the server cannot estimate it
}

// Progress is how far a pass has come.
type Progress struct {
	Examined int64
	Total    int64         // an estimate, and never less than Examined; 0 unless a long pass is under way
	Left     time.Duration // an estimate; 0 if there is none
	Elapsed  time.Duration
}

// Progress returns the state of the current pass.
func (m *Meter) Progress() Progress {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.examined == 0 || m.total == 0 {
		return Progress{}
	}
	p := Progress{Examined: m.examined, Total: max(m.total, m.examined), Elapsed: time.Since(m.began)}
	p.Left = time.Duration(float64(p.Elapsed) * float64(p.Total-p.Examined) / float64(p.Examined))
	return p
}

// begin starts a pass through so many rows. 0 means that their number is unknown.
func (m *Meter) begin(total int64) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.began, m.examined = time.Now(), 0
	m.total, m.estimated = total, total > 0
}

func (m *Meter) add(rows int) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.examined += int64(rows)
}

// estimate asks the server how many rows the pass has, once it has gone past its first window. TABLE_ROWS of
// information_schema would not do: MySQL caches it for a day.
func (m *Meter) estimate(ctx context.Context, c *mysqlconn.Conn, all Window) error {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	due := m.examined > 0 && !m.estimated
	m.mu.Unlock()
	if !due {
		return nil
	}
	a, err := explain(ctx, c, "SELECT 1"+all.From())
	if a != nil && len(all.conditions) > 0 { // a range can be estimated at twice its table
		if table, _ := explain(ctx, c, "SELECT 1"+all.plan.from()); table != nil {
			a.rows = min(a.rows, table.rows)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.estimated = err == nil
	if a != nil {
		m.total = a.rows
	}
	return err
}
