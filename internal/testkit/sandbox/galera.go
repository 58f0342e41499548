package sandbox

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// GaleraDomain is the wsrep_gtid_domain_id of a Galera that shares its GTIDs.
const GaleraDomain = 100

// GaleraOptions describe a Galera cluster.
type GaleraOptions struct {
	// Server is what each node runs. An empty Version means MariaDB 10.11.
	Server MySQLOptions
	Nodes  int
	// SharedGTIDs sets wsrep_gtid_mode=ON, and gives each node a gtid_domain_id of its own.
	SharedGTIDs bool
}

// Galera is a MariaDB Galera cluster. A node that was stopped or cut off rejoins; one that was killed cannot.
type Galera struct {
	// Nodes are the servers. The first has a quorum on its own.
	Nodes []*MySQL
	ports []port
}

// transferScript is a state transfer method that needs neither rsync nor an unprivileged user. The joiner's address is
// its data folder. The donor copies its tables there, unless the transfer is incremental, and last its position.
const transferScript = `#!/bin/sh
set -e
while [ $# -gt 0 ]; do
  case $1 in
    --role) role=$2 ;;
    --address) joiner=$2 ;;
    --datadir) cd "$2" ;;
    --gtid) state=$2 ;;
    --gtid-domain-id) domain=$2 ;;
    --bypass) incremental=yes ;;
  esac
  shift
done
take() { until grep -qs : "$1"; do kill -0 $PPID; sleep 0.1; done; cat "$1"; rm "$1"; }
if [ "$role" = joiner ]; then
  echo "ready $PWD"
  take position
  exit
fi
position="$state $domain"
if [ -z "$incremental" ]; then
  echo "flush tables"
  position=$(take tables_flushed)
  cp -R ib* aria_log* */ $(find . -maxdepth 1 -name 'undo*') "$joiner"
fi
echo continue
echo "$position" > "$joiner/position"
echo "done ${position% *}"
`

// findGalera returns the provider library for a MariaDB series, and the folder of the transfer script.
func findGalera(ctx context.Context, version string, say func(string)) (provider, scripts string, err error) {
	from, ok := mariaDBReleases[strings.TrimPrefix(version, mariaDBPrefix)]
	if !ok {
		return "", "", fmt.Errorf("the sandbox has Galera for mariadb-10.11 and mariadb-11.8, not for %q", version)
	}
	root, err := cached(ctx, "galera-"+string(from)+"-1", say, func(dir string) error {
		say("fetching Galera with apt-get (about 10 MB)")
		if err := unpackPackages(ctx, dir, from, []string{"galera-4"}); err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(dir, "wsrep_sst_sandbox"), []byte(transferScript), 0o755)
	})
	return filepath.Join(root, "usr/lib/galera/libgalera_smm.so"), root, err
}

// StartGalera starts a cluster and waits until all its nodes are synced. The caller must Close it.
func StartGalera(ctx context.Context, o GaleraOptions) (*Galera, error) {
	if serversOff() {
		return nil, ErrServersOff
	}
	if o.Server.Version == "" {
		o.Server.Version = string(MariaDB10)
	}
	if o.Server.Progress == nil {
		o.Server.Progress = sayOnStderr
	}
	g := &Galera{}
	if err := g.start(ctx, o); err != nil {
		return nil, errors.Join(err, g.Close())
	}
	return g, nil
}

func (g *Galera) start(ctx context.Context, o GaleraOptions) error {
	provider, scripts, err := findGalera(ctx, o.Server.Version, o.Server.Progress)
	if err != nil {
		return err
	}
	var peers []string
	for range 2 * o.Nodes { // for the group, and for incremental transfers
		p, err := reservePort()
		if err != nil {
			return err
		}
		g.ports, peers = append(g.ports, p), append(peers, p.addr())
	}
	cluster := "--wsrep-cluster-address=gcomm://" + strings.Join(peers[:o.Nodes], ",")
	for i := range o.Nodes {
		weight, first := 1, []string(nil)
		if i == 0 {
			weight, first = o.Nodes, []string{"--wsrep-new-cluster"}
		}
		args := []string{
			"--wsrep-on=ON", "--wsrep-provider=" + provider, "--innodb-autoinc-lock-mode=2", cluster,
			"--wsrep-node-address=" + peers[i], "--wsrep-sst-method=sandbox",
			fmt.Sprintf("--wsrep-provider-options=gmcast.listen_addr=tcp://%s;ist.recv_addr=%s;ist.recv_bind=%[2]s;"+
				"gcache.size=64M;pc.weight=%d", peers[i], peers[o.Nodes+i], weight),
		}
		if o.SharedGTIDs {
			args = append(args, "--wsrep-gtid-mode=ON", fmt.Sprint("--wsrep-gtid-domain-id=", GaleraDomain),
				fmt.Sprint("--gtid-domain-id=", i+1))
		}
		args = append(args, o.Server.Args...)
		node := o.Server
		node.Args, node.path = slices.Concat(args, first), scripts
		m, err := StartMySQL(ctx, node)
		if err != nil {
			return err
		}
		g.Nodes = append(g.Nodes, m)
		m.SetArgs(args...)
		if err := m.WaitSynced(ctx); err != nil {
			return err
		}
	}
	return nil
}

// WaitSynced waits until a Galera node is synced and has applied all that the cluster has committed by now.
func (m *MySQL) WaitSynced(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		var name, state string
		err := m.scan(ctx, "SHOW GLOBAL STATUS LIKE 'wsrep_local_state_comment'", &name, &state)
		if err == nil && state == "Synced" {
			err = m.Exec(ctx, "SET wsrep_sync_wait = 1", "SELECT 1 FROM mysql.db LIMIT 1")
			if err == nil {
				return nil
			}
		}
		if sleep(ctx, 50*time.Millisecond); ctx.Err() != nil {
			return fmt.Errorf("waiting for the Galera node, which is %q: %w", state, errors.Join(err, ctx.Err()))
		}
	}
}

// Close kills the nodes and removes their folders.
func (g *Galera) Close() error { return (&Group{Members: g.Nodes, ports: g.ports}).Close() }

// RunGalera starts a Galera cluster and closes it when the test ends.
func RunGalera(tb TB, o GaleraOptions) *Galera {
	tb.Helper()
	NeedServers(tb)
	g, err := StartGalera(context.Background(), o)
	Require(tb, err)
	tb.Cleanup(func() {
		if err := g.Close(); err != nil {
			tb.Logf("sandbox: closing Galera: %v", err)
		}
	})
	return g
}
