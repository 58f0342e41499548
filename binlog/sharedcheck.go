package binlog

import (
	"strings"
	"sync"
	"time"

	"outbox-relay/internal/mysql/servercheck"
)

// A relay's marking and its audit have Readers of their own, named NAME+mark and so on. Their monitors send nothing
// while the Reader named NAME finds the same server healthy.

// checkKey identifies a Reader's name and its server.
type checkKey struct{ name, instance string }

// passedCheck is a check that found a server healthy. It is immutable.
type passedCheck struct {
	began  time.Time
	server *Server
}

// passedChecks holds the latest *passedCheck of each running monitor, by checkKey.
var passedChecks sync.Map

func (m *monitor) checkKey() checkKey { return checkKey{m.health.r.o.Name, m.instance} }

// shareCheck offers the state s to other monitors, if m.report says that the server is healthy.
func (m *monitor) shareCheck(began time.Time, s *Server) {
	if rank(m.report) > servercheck.Warning {
		m.withdrawCheck()
		return
	}
	passedChecks.Store(m.checkKey(), &passedCheck{began: began, server: s.withOwnSets()})
}

func (m *monitor) withdrawCheck() { passedChecks.Delete(m.checkKey()) }

// borrowCheck reports whether a recent check of the relay's main Reader stands in for this monitor's own.
func (m *monitor) borrowCheck() bool {
	relay, _, secondary := strings.Cut(m.health.r.o.Name, "+")
	if !secondary || rank(m.report) > servercheck.Warning {
		return false
	}
	stored, _ := passedChecks.Load(checkKey{relay, m.instance})
	passed, ok := stored.(*passedCheck)
	if !ok || time.Since(passed.began) > 2*maxCheckInterval {
		return false
	}
	if passed.began.After(m.stateAt) { // an older state would look like a reset of the binlog
		m.stateAt = passed.began
		m.latest.Store(passed.server.withOwnSets())
	}
	return true
}

// withOwnSets returns a copy for another goroutine.
func (s *Server) withOwnSets() *Server {
	c := *s
	c.Executed = s.Executed.Clone()
	c.Purged = s.Purged.Clone()
	return &c
}
