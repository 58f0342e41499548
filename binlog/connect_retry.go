package binlog

import (
	"errors"
	"fmt"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/servercheck"
)

const (
	// refusalTime is how long a server that ended a dump with a permanent error is left alone.
	refusalTime = 10 * time.Second
	// switchInterval is the pause after a switch to a healthier server that turned out to be unusable.
	switchInterval = 30 * time.Second
)

// retryState decides which server the Reader tries next, and when it gives up. Addresses are those of Login.At.
type retryState struct {
	rotation      *Tour
	failures      int // attempts since the last complete transaction or idle heartbeat
	corrupt       int // attempts that met damaged bytes since the last complete transaction
	everConnected bool
	spool         *spoolFailure // nil once a transaction has been read

	refusals      map[string]refusal
	fallbacks     map[string]servercheck.Severity // readable servers that were passed over in the hope of a better one
	leftForBetter gtid.UUID                       // the server whose dump has just ended with errBetterServer
	// missingEarlier are GTIDs that a server was seen to lack and may assign again, with no other trace. They are kept
	// while the Reader waits for another server.
	missingEarlier map[serverAt]*gtid.Set
	// unlogged has the servers that were seen leaving rows out of their binlogs since the last dump.
	unlogged map[gtid.UUID]*unloggedRows
	// gtidsOff is set if the server of the Reader's coordinates was seen without GTIDs since the last dump.
	gtidsOff bool
}

type serverAt struct {
	server  gtid.UUID
	address string
}

// refusal is a permanent error with which a server ended a dump. Another server may still be able to serve it.
type refusal struct {
	err   *SourceError
	until time.Time
}

func newRetryState(o *Options) retryState {
	return retryState{
		rotation: NewTour(o.Login, o.Addresses), refusals: map[string]refusal{},
		fallbacks: map[string]servercheck.Severity{}, missingEarlier: map[serverAt]*gtid.Set{},
		unlogged: map[gtid.UUID]*unloggedRows{},
	}
}

// noteRefusal remembers err if it is a refusal, and reports whether it is.
func (s *retryState) noteRefusal(address string, err error) bool {
	var source *SourceError
	var sent *wire.ServerError
	if !errors.As(err, &source) || !errors.As(err, &sent) {
		return false
	}
	pause := refusalTime
	if source.Reason == ReasonPurged && time.Since(s.refusals[address].until) > refusalTime {
		// The server purged a binlog between comparePosition and the dump. That file may have held only the sample, which the
		// dump requests again but can do without. So the first such refusal causes no pause before the next comparison.
		pause = 0
	}
	s.refusals[address] = refusal{source, time.Now().Add(pause)}
	return true
}

// refusedBy returns the server's recent refusal, or nil.
func (s *retryState) refusedBy(address string) *SourceError {
	if r := s.refusals[address]; time.Now().Before(r.until) {
		return r.err
	}
	return nil
}

// startOver makes the next connect try every server again.
func (s *retryState) startOver() {
	s.rotation.Restart()
	for address := range s.refusals {
		s.refusals[address] = refusal{}
	}
}

// deferIfUnhealthy returns an error if a healthier server than this one is known or may yet be found, and then
// remembers this server in fallbacks. So an unhealthy server is accepted only after all servers have been tried, and
// only if none of the others was better.
func (s *retryState) deferIfUnhealthy(server *Server, report *servercheck.Report) error {
	own := rank(report)
	better := own > servercheck.Warning && !s.rotation.All()
	for address, other := range s.fallbacks {
		if other < own {
			better = true
		}
		if !s.rotation.Has(address) { // its host name has stopped resolving to this IP address
			delete(s.fallbacks, address)
		}
	}
	if !better {
		return nil
	}
	s.fallbacks[server.Address] = own
	return tryOthersFirst(findingAt(server, servercheck.Worst(report.Findings)))
}

// tryOthersFirst returns a transient error, whatever the problem is.
func tryOthersFirst(problem string) error {
	return fmt.Errorf("trying the other addresses first: %s", problem)
}
