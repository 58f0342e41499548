package certexpiry

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

// ForgetAfter is how long a chain counts after the last connection to its server. A server that is still in use must be
// contacted more often than that.
const ForgetAfter = 15 * time.Minute

// Servers remembers the chains that the servers of one service have presented. The zero value is ready, and is safe
// for concurrent use.
type Servers struct {
	mu     sync.Mutex
	seen   map[identity]sighting
	latest map[string]identity // by host
}

// identity tells apart the servers that share a host name. A renewed certificate usually keeps its names, and then
// replaces its predecessor at once. Otherwise the predecessor is forgotten after ForgetAfter.
type identity struct{ host, names string }

type sighting struct {
	chain []*x509.Certificate
	at    time.Time
}

// Observe makes the handshakes of c record the chain of host. It does not change what c accepts. Call it for each
// attempt to connect: the attempt alone keeps the host's last chain, because an expired chain fails the handshake
// before it can be recorded again.
func (s *Servers) Observe(c *tls.Config, host string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if last, ok := s.seen[s.latest[host]]; ok {
		s.seen[s.latest[host]] = sighting{last.chain, time.Now()}
	}

	verify := c.VerifyConnection
	c.VerifyConnection = func(state tls.ConnectionState) error {
		s.Record(host, state.PeerCertificates)
		if verify == nil {
			return nil
		}
		return verify(state)
	}
}

// Record notes that host has presented a chain, which must not be empty. The chain need not have been verified.
func (s *Servers) Record(host string, chain []*x509.Certificate) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.seen == nil {
		s.seen, s.latest = map[identity]sighting{}, map[string]identity{}
	}

	id := identity{host, fmt.Sprint(chain[0].Subject, chain[0].DNSNames, chain[0].IPAddresses)}
	s.seen[id], s.latest[host] = sighting{chain, time.Now()}, id
}

// Certificates returns what connections with the settings c depend on. c must not have been passed to Observe. The
// recorded chains are verified again with its roots, so a renewed CA file counts without a new handshake.
func (s *Servers) Certificates(c *tls.Config) []Certificate {
	now := time.Now()
	s.mu.Lock()
	maps.DeleteFunc(s.seen, func(_ identity, last sighting) bool { return now.Sub(last.at) > ForgetAfter })
	seen := maps.Clone(s.seen)
	s.mu.Unlock()

	found := ownCertificates(c, now)
	if c.InsecureSkipVerify && c.VerifyConnection == nil { // such a connection accepts an expired server too
		return found
	}
	for id, last := range seen {
		chain := bestChain(last.chain, c.RootCAs, now)
		for i, cert := range chain {
			one := Certificate{cert, Server, id.host}
			if i > 0 && i == len(chain)-1 {
				one = Certificate{Certificate: cert, Role: CA}
			}
			if !slices.ContainsFunc(found, func(f Certificate) bool { return f.Role == one.Role && f.Equal(cert) }) {
				found = append(found, one)
			}
		}
	}
	return found
}
