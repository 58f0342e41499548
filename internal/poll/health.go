package poll

import (
	"cmp"
	"fmt"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

const (
	// writePatience is how long marking may fail before the relay is not ready.
	writePatience = 10 * time.Second
	// maxWarnings bounds the number of tables' warnings in a status, and of tables in an error message.
	maxWarnings = 10
)

// health is what a Poller reports about itself. It is safe for concurrent use.
type health struct {
	polls    prometheus.Counter
	heldBack prometheus.Gauge

	// mu guards the fields below.
	mu          sync.Mutex
	reader      binlog.Status  // the state of the polling goroutine
	stalledRows map[string]int // see Poller.Avoided
	writeErr    error          // the error of the last attempt to mark rows, or nil
	writeSince  time.Time      // when the current series of failed marks began
}

func newHealth(reg prometheus.Registerer) *health {
	f := promauto.With(reg)
	return &health{
		stalledRows: map[string]int{},
		reader:      binlog.Status{Since: time.Now()},
		polls: f.NewCounter(prometheus.CounterOpts{
			Name: "outbox_relay_polls_total", Help: "Searches of a table for pending rows.",
		}),
		heldBack: f.NewGauge(prometheus.GaugeOpts{
			Name: "outbox_relay_held_rows",
			Help: "Pending rows that are delayed or claimed elsewhere, or that follow such a row of their key.",
		}),
	}
}

func (h *health) connected(l mysqlconn.Login) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.reader.Connected, h.reader.Address, h.reader.Login, h.reader.Since = true, l.At(), l, time.Now()
}

func (h *health) disconnected() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.reader.Connected {
		h.reader.Connected, h.reader.Since = false, time.Now()
	}
}

func (h *health) recordPollError(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.reader.LastError = err
	h.reader.FailingSince = cmp.Or(h.reader.FailingSince, time.Now())
}

// recordPoll records a successful poll, and copies the state of the tables for other goroutines to read. serverWarning
// may be empty, and loginErr may be nil.
func (h *health) recordPoll(tables []*table, troubles []problem.Problem, serverWarning string, loginErr error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s, heldBack := &h.reader, 0
	s.LastError = nil
	s.FailingSince = time.Time{}
	s.Stale = nil
	s.Warnings = troubles
	clear(h.stalledRows)

	for _, t := range tables {
		for topic, n := range t.stalledRows {
			h.stalledRows[topic] += n
		}
		heldBack += t.heldBack
		if reason := t.blockedReason(); reason != "" && s.Stale == nil {
			s.Stale = new(problem.New(problem.SourceStale, reason))
		}
		for _, warning := range [...]*problem.Problem{t.wrongZone, t.unknownRows, t.indexProblem} {
			if warning != nil && len(s.Warnings) < maxWarnings {
				s.Warnings = append(s.Warnings, *warning)
			}
		}
	}

	if len(tables) == 0 {
		s.Warnings = append(s.Warnings, problem.New(problem.SourceWarning, "no table matches the rules",
			problem.Do("check the table patterns in the rules, and the privileges of the relay's user")))
	}
	if serverWarning != "" {
		s.Warnings = append(s.Warnings, problem.New(problem.SourceWarning, serverWarning))
	}
	if loginErr != nil {
		failing := problem.From(problem.SourceWarning, loginErr)
		s.Warnings = append(s.Warnings, failing.Following([]problem.Code{problem.MySQLUnavailable}, problem.Implied))
	}

	h.heldBack.Set(float64(heldBack))
}

// recordMark records the result of an attempt to mark rows. err is nil after a success.
func (h *health) recordMark(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.writeErr == nil {
		h.writeSince = time.Now()
	}
	h.writeErr = err
}

func (h *health) status() binlog.Status {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.reader
	s.LastError = cmp.Or(s.LastError, h.writeErr)
	if h.writeErr != nil && time.Since(h.writeSince) > writePatience {
		unmarked := problem.From(problem.SourceStale, h.writeErr).
			After(fmt.Sprintf("rows cannot be marked since %s: ", quote.UTC(h.writeSince)))
		s.Stale = &unmarked
	}
	return s
}
