package httpd

import (
	"fmt"
	"time"

	"outbox-relay/internal/status"
)

const (
	behindAfter  = 5 * time.Second // of lag
	estimateOver = time.Minute     // of samples
)

// behind reports whether an active relay has a backlog.
func behind(s status.Status) bool {
	return s.Role == status.RoleActive && (s.Snapshot != nil || !s.CaughtUp || s.LagSeconds >= behindAfter.Seconds())
}

// catchUp is the progress through a backlog.
type catchUp struct {
	Percent  int
	Detail   string
	Estimate string // the time left; empty if unknown
}

// newCatchUp returns nil unless the relay is working through a backlog.
func newCatchUp(s status.Status, t trend) *catchUp {
	if !s.Ready || !behind(s) {
		return nil
	}
	if s.Snapshot != nil {
		return snapshotCatchUp(s.Snapshot)
	}
	last := t.latest()
	if last.lag >= t.peak.lag {
		return &catchUp{Detail: "Lag is not falling yet"}
	}
	c := &catchUp{Percent: int(100 * (1 - last.lag/t.peak.lag)), Detail: "Lag peaked at " + duration(t.peak.lag)}
	first := t.since(last.at.Add(-estimateOver))[0]
	if t.peak.at.After(first.at) {
		first = t.peak
	}
	// The fall of the lag is net of new writes.
	if fall := first.lag - last.lag; fall > 0 {
		c.Estimate = roughly(last.lag / fall * last.at.Sub(first.at).Seconds())
	}
	return c
}

func snapshotCatchUp(s *status.Snapshot) *catchUp {
	c := &catchUp{Detail: "Snapshot: " + quantity(int(s.Rows), "row") + " read"}
	switch {
	case s.ToExamine > 0:
		c.Percent = min(int(100*s.Examined/s.ToExamine), 99)
		c.Detail += fmt.Sprintf(", %s of about %s examined", number(float64(s.Examined)), number(float64(s.ToExamine)))
		c.Estimate = roughly(s.SearchSeconds)
	case s.Remaining > 0:
		c.Percent = int(100 * s.Rows / (s.Rows + s.Remaining))
		c.Detail += ", about " + number(float64(s.Remaining)) + " to go"
		if s.Rate > 0 {
			c.Estimate = roughly(float64(s.Remaining) / s.Rate)
		}
	case s.Remaining == 0 && s.Rows > 0: // the server's estimate was too low
		c.Percent = 99
	}
	if s.Table != "" {
		c.Detail += fmt.Sprintf("; reading %s, tables left: %d", s.Table, s.TablesLeft)
	}
	return c
}
