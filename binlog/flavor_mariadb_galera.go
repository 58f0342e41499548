package binlog

import (
	"context"
	"fmt"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
)

// By default each node of a MariaDB Galera cluster numbers the transactions in its binlog on its own, so one GTID can
// name different transactions on two nodes. Nothing in the binlog shows that. A position that was read on such a node
// is therefore tied to it.

// galeraNode identifies the node to which a position is tied.
type galeraNode struct {
	ServerID uint32 `json:"server_id"`
	Name     string `json:"name"`

	// until is set once the node shares its GTIDs. A position that contains it is valid on the other nodes too.
	until *gtid.Set
}

func (n *galeraNode) binds(position *gtid.Set) bool {
	return n != nil && (n.until == nil || !position.ContainsSet(n.until))
}

// hasLocalGTIDs reports whether s is a Galera node whose GTIDs mean nothing on another.
func (s *Server) hasLocalGTIDs() bool { return s.mariaDB.Node != "" && !s.mariaDB.SharesGTIDs }

// sameAs reports whether two states are of one server.
func (s *Server) sameAs(other *Server) bool {
	return s.UUID == other.UUID && s.mariaDB.Node == other.mariaDB.Node
}

// tiedElsewhere returns the node to which the position is tied, unless there is none or s is that node.
func (m *serverMemory) tiedElsewhere(s *Server, position *gtid.Set) *galeraNode {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := m.Node
	if !n.binds(position) {
		return nil
	}
	nameFits := n.Name == s.mariaDB.Node || s.mariaDB.Node == "" // the server may have left the cluster
	if n.ServerID == s.id && nameFits {
		return nil
	}
	return n
}

// tieTo notes that s is about to be read.
func (m *serverMemory) tieTo(s *Server) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case s.hasLocalGTIDs():
		m.Node = &galeraNode{ServerID: s.id, Name: s.mariaDB.Node}
	case m.Node != nil && m.Node.until == nil:
		m.Node = &galeraNode{ServerID: m.Node.ServerID, Name: m.Node.Name, until: s.Executed.Clone()}
	}
}

// checkNode refuses a position whose numbers may name other transactions on s.
func (f *mariaDBFlavor) checkNode(ctx context.Context, c *Conn, s *Server) error {
	seen, place := f.reader.gtids.seen, f.reader.gtids.location
	var origin string
	switch node := f.reader.servers.tiedElsewhere(s, seen); {
	case seen.IsEmpty():
		return nil
	case node != nil:
		if renamed, err := f.endsAtPlace(ctx, c, s, seen); renamed || err != nil {
			return err
		}
		origin = fmt.Sprintf("Galera node %s (server_id %d)", node.Name, node.ServerID)
	case s.hasLocalGTIDs() && place.File != "" && !s.generates(place.Server):
		origin = "server " + place.Server.String()
	default:
		return nil
	}
	halt := &SourceError{
		Reason: ReasonOtherServer, Retry: true,
		Detail: fmt.Sprintf("the position %s was read on %s, and the same GTIDs may identify other transactions at %s, "+
			"because Galera nodes share their GTIDs only with wsrep_gtid_mode=ON", seen, origin, s.Address),
	}
	return halt.advise(problem.Steps{
		problem.Do("bring the original server back"),
		problem.Run(problem.Fix, "if that server is gone, stop the relay, set source.start to snapshot or to a time "+
			"before the relay stopped publishing, and run", "outbox-relay checkpoint reset").Restarting(),
		problem.Do("to let the relay move between nodes in future, " + servercheck.ShareGTIDs),
	})
}
