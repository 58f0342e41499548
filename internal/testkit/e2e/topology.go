package e2e

import (
	"context"
	"errors"
	"slices"

	"outbox-relay/internal/testkit/sandbox"
)

// Topology is an arrangement of MySQL servers.
type Topology string

const (
	// Single is one server.
	Single Topology = "single"
	// Replica is a primary and an asynchronous replica, from which the relay reads.
	Replica Topology = "replica"
	// Group is three Group Replication members, all known to the relay.
	Group Topology = "group"
	// Galera is three Galera nodes under wsrep_gtid_mode=ON, all known to the relay.
	Galera Topology = "galera"
)

// topology is a running Topology. servers[0] is the primary.
type topology struct {
	kind    Topology
	servers []*sandbox.MySQL
	group   *sandbox.Group
	galera  *sandbox.Galera
}

// start starts the servers. The caller calls close, also after an error.
func (t *topology) start(ctx context.Context, o sandbox.MySQLOptions) (err error) {
	if t.kind == Group {
		if t.group, err = sandbox.StartGroup(ctx, 3, o); err == nil {
			t.servers = t.group.Members
		}
		return err
	}
	if t.kind == Galera {
		t.galera, err = sandbox.StartGalera(ctx, sandbox.GaleraOptions{Server: o, Nodes: 3, SharedGTIDs: true})
		if err == nil {
			t.servers = t.galera.Nodes
		}
		return err
	}
	primary, err := sandbox.StartMySQL(ctx, o)
	if err != nil {
		return err
	}
	if t.servers = append(t.servers, primary); t.kind == Single {
		return nil
	}
	o.Args = append(slices.Clip(o.Args), "--loose-super-read-only=ON", "--read-only=ON")
	replica, err := sandbox.StartMySQL(ctx, o)
	if err != nil {
		return err
	}
	t.servers = append(t.servers, replica)
	return replica.Follow(ctx, primary)
}

func (t *topology) close() {
	if t.group != nil {
		t.group.Close()
	}
	if t.galera != nil {
		t.galera.Close()
	}
	for _, m := range t.servers {
		m.Close()
	}
}

// catchUp waits until every server has what the primary has executed by now.
func (t *topology) catchUp(ctx context.Context) error {
	for _, m := range t.servers[1:] {
		var err error
		if t.kind == Galera {
			err = m.WaitSynced(ctx)
		} else {
			err = m.CatchUp(ctx, t.servers[0])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addresses returns a relay's source.address. The MySQL store needs the primary in it.
func (t *topology) addresses(mysqlStore bool) []string {
	if t.kind == Replica && !mysqlStore {
		return []string{t.servers[1].Addr()}
	}
	var addrs []string
	for _, m := range t.servers {
		addrs = append(addrs, m.Addr())
	}
	return addrs
}

// restart kills and starts the primary, then restarts the replica. In a group it moves the primary role to another
// member, restarts the old primary, and moves the role back. Galera nodes restart in turn, so every relay has to move.
func (t *topology) restart(ctx context.Context) error {
	primary := t.servers[0]
	if t.kind == Galera {
		for _, node := range t.servers {
			if err := node.Restart(ctx); err != nil {
				return err
			}
			if err := node.WaitSynced(ctx); err != nil {
				return err
			}
		}
		return nil
	}
	if t.kind == Group {
		if err := t.group.SetPrimary(ctx, t.servers[1]); err != nil {
			return err
		}
		primary.AddArgs("--super-read-only=ON") // it must take no writes before it has rejoined
		if err := primary.Restart(ctx); err != nil {
			return err
		}
		if err := t.group.Join(ctx, primary); err != nil {
			return err
		}
		return t.group.SetPrimary(ctx, primary)
	}
	if err := errors.Join(primary.Kill(), primary.Start(ctx)); err != nil || t.kind == Single {
		return err
	}
	return t.servers[1].Restart(ctx)
}
