package sandbox

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// GroupName is the name of every Group, and so the UUID in the GTIDs of its transactions.
const GroupName = "9a0b7c1e-5d34-4f62-8e17-2c6f0d3b4a58"

// Group is a single-primary MySQL Group Replication cluster.
type Group struct {
	// Members are the servers. The first is the initial primary.
	Members []*MySQL
	ports   []port
}

// StartGroup starts a group and waits until all its members are online. The caller must Close it. An empty o.Version
// means 8.4.
func StartGroup(ctx context.Context, members int, o MySQLOptions) (*Group, error) {
	if o.Version == "" {
		o.Version = "8.4"
	}
	g := &Group{}
	if err := g.start(ctx, members, o); err != nil {
		return nil, errors.Join(err, g.Close())
	}
	return g, nil
}

func (g *Group) start(ctx context.Context, members int, o MySQLOptions) error {
	var seeds []string
	for range members {
		p, err := reservePort()
		if err != nil {
			return err
		}
		g.ports, seeds = append(g.ports, p), append(seeds, p.addr())
	}
	common := []string{
		"--plugin-load-add=group_replication.so",
		"--report-host=127.0.0.1",
		"--group-replication-group-name=" + GroupName,
		"--group-replication-group-seeds=" + strings.Join(seeds, ","),
		"--group-replication-start-on-boot=OFF",
		"--group-replication-recovery-get-public-key=ON",
		"--loose-group-replication-ip-allowlist=127.0.0.1",
	}
	if o.Version == "8.0.19" { // groups accept binlog checksums from 8.0.21 on
		common = append(common, "--binlog-checksum=NONE", "--group-replication-ip-whitelist=127.0.0.1")
	}
	for i, addr := range seeds {
		member := o
		member.Args = slices.Concat(common, []string{"--group-replication-local-address=" + addr}, o.Args)
		m, err := StartMySQL(ctx, member)
		if err != nil {
			return err
		}
		g.Members = append(g.Members, m)
		err = m.replicate(ctx, "CHANGE REPLICATION SOURCE TO SOURCE_USER='relay', SOURCE_PASSWORD='relay' "+
			"FOR CHANNEL 'group_replication_recovery'",
			fmt.Sprintf("SET GLOBAL group_replication_bootstrap_group = %t", i == 0))
		if err != nil {
			return err
		}
		if err := g.Join(ctx, m); err != nil {
			return err
		}
	}
	return g.Members[0].waitTrue(ctx, "NOT @@global.read_only")
}

// Join adds a running member that has left the group or was restarted, and waits until it is online.
func (g *Group) Join(ctx context.Context, m *MySQL) error {
	err := m.Exec(ctx, "START GROUP_REPLICATION", "SET GLOBAL group_replication_bootstrap_group = OFF")
	if err != nil {
		return fmt.Errorf("joining the group: %w\n%s", err, m.LogTail())
	}
	return m.waitTrue(ctx, "EXISTS (SELECT 1 FROM performance_schema.replication_group_members "+
		"WHERE MEMBER_ID = @@server_uuid AND MEMBER_STATE = 'ONLINE')")
}

// SetPrimary makes m the primary and waits until it accepts writes.
func (g *Group) SetPrimary(ctx context.Context, m *MySQL) error {
	if err := m.Exec(ctx, "SELECT group_replication_set_as_primary(@@server_uuid)"); err != nil {
		return err
	}
	return m.waitTrue(ctx, "NOT @@global.read_only")
}

// Close kills the members and removes their folders.
func (g *Group) Close() error {
	var errs []error
	for _, m := range g.Members {
		errs = append(errs, m.Close())
	}
	for _, p := range g.ports {
		p.release()
	}
	return errors.Join(errs...)
}

// waitTrue polls an SQL condition until it holds.
func (m *MySQL) waitTrue(ctx context.Context, condition string) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	db, err := m.Open("")
	if err != nil {
		return err
	}
	defer db.Close()
	err = Poll(ctx, func() (ok bool, err error) {
		err = db.QueryRowContext(ctx, "SELECT "+condition).Scan(&ok)
		return ok, err
	})
	if err != nil {
		return fmt.Errorf("waiting for %s: %w\n%s", condition, err, m.LogTail())
	}
	return nil
}
