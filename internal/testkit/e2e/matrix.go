package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/sandbox"
)

// Cell is one combination of servers. MySQL is a sandbox.Flavor.
type Cell struct {
	MySQL    string
	Topology Topology
	Kafka    string
}

// String returns the cell's name, such as 8.4/single/3.9.
func (c Cell) String() string { return c.MySQL + "/" + string(c.Topology) + "/" + c.Kafka }

// Cells covers each topology and Kafka version, and each server version at least twice.
var Cells = []Cell{
	{"9.7", Single, "4.4"},
	{"8.4", Single, "3.9"},
	{"8.0.33", Single, "2.8"},
	{"8.0.19", Single, "4.3"},
	{"8.0.33", Replica, "3.9"},
	{"8.0.19", Replica, "2.8"},
	{"9.7", Group, "3.9"},
	{"8.4", Group, "4.3"},
	{"8.4-nogtid", Single, "4.3"},
	{"5.7", Single, "3.9"},
	{"5.7", Replica, "2.8"},
	{"mariadb-10.11", Single, "3.9"},
	{"mariadb-10.11", Replica, "4.3"},
	{"mariadb-11.8", Single, "4.4"},
	{"mariadb-11.8", Replica, "3.9"},
	{"mariadb-10.11", Galera, "4.3"},
}

// modes are the valid combinations of delivery and checkpoint store.
var modes = []SiteOptions{
	{Label: "file-store"},
	{Label: "mysql-store", MySQLStore: true},
	{Label: "kafka-store", KafkaStore: true},
	{Label: "exactly-once", ExactlyOnce: true},
}

const stepTimeout = 3 * time.Minute

// CellOptions configure [Cell.Run]. Progress is required.
type CellOptions struct {
	Seed uint64
	// Each of Rounds kills every relay Kills times at random moments, and then restarts MySQL. 0 means 1 and 3.
	Rounds, Kills int
	Progress      func(string)
}

// cellRun runs one lane per mode on the same servers, so that they share each server restart.
type cellRun struct {
	CellOptions
	mysql *topology
	kafka *sandbox.Kafka
	lanes []*lane
	gate  sync.RWMutex // of all lanes' loads
}

// lane is one relay with its own tables, topics and load. It ends as a crash run does.
type lane struct {
	crashRun
	err error // a lane that has failed takes no further steps
}

// Run starts the cell's servers and takes a relay of each mode through the core scenarios under load. It returns an
// error if the servers fail; the relays' failures are in the results.
func (c Cell) Run(ctx context.Context, o CellOptions) (MatrixResult, error) {
	r := &cellRun{CellOptions: o, mysql: &topology{kind: c.Topology}}
	defer r.mysql.close()
	server := sandbox.Flavor(c.MySQL).Options()
	server.Progress = o.Progress
	err := r.mysql.start(ctx, server)
	if err != nil {
		return nil, err
	}
	r.kafka, err = sandbox.StartKafka(ctx, sandbox.KafkaOptions{Version: c.Kafka, Proxied: true, Progress: o.Progress})
	if err != nil {
		return nil, err
	}
	defer r.kafka.Close()
	for _, mode := range modes {
		mode.MySQL, mode.Kafka = r.mysql.servers[0], r.kafka
		mode.Sources, mode.Partitions = r.mysql.addresses(mode.MySQLStore), 2
		if c.Topology == Group {
			// Members may log concurrent transactions in different orders; only the same member replays an exact suffix.
			mode.SourceConfig = ", read_from: primary"
		}
		site, err := NewSite(ctx, mode)
		if err != nil {
			return nil, err
		}
		l := new(lane)
		l.runner = runner{site: site, out: new(Outcome)}
		defer l.close()
		r.lanes = append(r.lanes, l)
	}
	if err := r.scenarios(ctx); err != nil {
		return nil, err
	}
	var result MatrixResult
	exact := strings.Replace(c.MySQL, strings.TrimPrefix(server.Version, "mariadb-"), r.mysql.servers[0].Version(), 1)
	for _, l := range r.lanes {
		result = append(result, l.row(Cell{exact, c.Topology, r.kafka.Version()}))
	}
	return result, nil
}

func (r *cellRun) scenarios(ctx context.Context) error {
	r.each(ctx, "first start by snapshot", r.firstStart)
	for range r.Rounds - 1 {
		r.each(ctx, "relay kills", r.killAtRandom)
		r.each(ctx, "relay start", func(ctx context.Context, l *lane) error {
			if err := l.startRelay(ctx); err != nil {
				return err
			}
			return delivers(ctx, l)
		})
		if err := r.mysql.restart(ctx); err != nil {
			return err
		}
		r.each(ctx, "MySQL restart", delivers)
	}
	r.each(ctx, "relay kills", r.killAtRandom)
	r.each(ctx, "migration and XA while the relay is down", r.migrate)
	r.kafka.Broker(1).Proxy().Cut()
	r.each(ctx, "cut Kafka connections", delivers)
	if err := r.mysql.restart(ctx); err != nil {
		return err
	}
	r.each(ctx, "MySQL restart", delivers)
	if err := errors.Join(r.kafka.Stop(ctx), r.startKafka(ctx)); err != nil {
		return err
	}
	r.each(ctx, "Kafka restart", delivers)
	if err := r.kafka.Stop(ctx); err != nil {
		return err
	}
	r.each(ctx, "relay start while Kafka is down", func(ctx context.Context, l *lane) error {
		l.kill()
		return errors.Join(l.site.Insert(ctx, Row{Kind: "order", Key: "waiting"}), l.startRelay(ctx))
	})
	if err := r.startKafka(ctx); err != nil {
		return err
	}
	r.each(ctx, "Kafka's return", delivers)
	r.each(ctx, "verification", func(ctx context.Context, l *lane) error {
		l.kill()
		if err := l.finish(ctx, l.drain, l.verify); err != nil {
			return err
		}
		return l.out.Err()
	})
	return ctx.Err()
}

// startKafka holds the loads back meanwhile, since they would starve a starting JVM on a small machine.
func (r *cellRun) startKafka(ctx context.Context) error {
	r.gate.Lock()
	defer r.gate.Unlock()
	return r.kafka.Start(ctx)
}

// each runs a step on all lanes at once.
func (r *cellRun) each(ctx context.Context, name string, step func(context.Context, *lane) error) {
	r.Progress(name)
	// On a slow machine a replica applies less than the loads write, and would fall behind for good.
	r.gate.Lock()
	behind := r.mysql.catchUp(ctx)
	r.gate.Unlock()
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, l := range r.lanes {
		if l.err = cmp.Or(l.err, behind); l.err != nil {
			continue
		}
		wg.Go(func() {
			if err := step(ctx, l); err != nil {
				l.err = fmt.Errorf("%s: %w", name, err)
			}
		})
	}
	wg.Wait()
}

func (r *cellRun) firstStart(ctx context.Context, l *lane) error {
	if err := l.site.Fill(ctx, 300, 20); err != nil {
		return err
	}
	if err := r.mysql.catchUp(ctx); err != nil {
		return err
	}
	l.site.First = "snapshot"
	if err := l.startRelay(ctx); err != nil {
		return err
	}
	err := l.relay.WaitStatus(ctx, "the snapshot has ended", func(s status.Status) bool {
		return s.Role == status.RoleActive && s.Source.Connected && s.Snapshot == nil
	})
	if err != nil {
		return err
	}
	l.site.First = "latest" // from now on, a relay that overlooks its checkpoint loses rows
	load := Load{Seed: r.Seed, Workers: 2, Keys: 30, Rate: 12, MaxRows: 8, Gate: &r.gate}
	if l.load, err = l.site.StartLoad(load); err != nil {
		return err
	}
	return delivers(ctx, l)
}

func (r *cellRun) killAtRandom(ctx context.Context, l *lane) error {
	l.kill()
	kills := cmp.Or(r.Kills, 3)
	l.kills += kills
	seed := r.Seed + uint64(slices.Index(r.lanes, l))<<32 + uint64(l.kills)<<40
	return crashes(ctx, l.site, CrashOptions{Kills: kills, Seed: seed, Progress: r.Progress}, l.load)
}

// migrate shifts the outbox's columns between rows that the relay has yet to read, then starts it.
func (r *cellRun) migrate(ctx context.Context, l *lane) error {
	insert, xid := InsertStatement(Row{Kind: "order", Key: "migration"}), "'"+l.site.Name+"'"
	after := []string{"XA START " + xid, insert, "XA END " + xid, "XA PREPARE " + xid, "XA COMMIT " + xid}
	if r.mysql.kind == Galera { // it has no XA
		after = []string{insert}
	}
	err := l.site.o.MySQL.Exec(ctx, append([]string{
		"USE " + l.site.Database(), insert, "ALTER TABLE orders_outbox ADD COLUMN tenant VARCHAR(64) AFTER id",
	}, after...)...)
	if err := errors.Join(err, l.startRelay(ctx)); err != nil {
		return err
	}
	return delivers(ctx, l)
}

// delivers commits a row and waits until the relay's checkpoint has passed it.
func delivers(ctx context.Context, l *lane) error {
	if err := l.site.Insert(ctx, Row{Kind: "order", Key: "marker"}); err != nil {
		return err
	}
	executed, err := l.site.Executed(ctx)
	if err != nil {
		return err
	}
	return l.relay.WaitStatus(ctx, "the checkpoint contains "+executed.String(), func(s status.Status) bool {
		saved, err := gtid.ParseSet(s.Checkpoint.GTIDSet)
		return err == nil && saved.ContainsSet(executed)
	})
}

func (l *lane) kill() {
	l.relay.Kill()
	l.kills++
}

func (l *lane) close() {
	_ = l.stopLoad() // finish has reported the error, unless the lane failed before
	l.site.Close()
}

// row sums up the lane and keeps its logs if it failed. Only one relay ever runs, so every takeover is false.
func (l *lane) row(servers Cell) MatrixRow {
	row := MatrixRow{Servers: servers, Mode: l.site.o.Label, Report: l.out.Report, Err: l.err}
	row.Takeovers = l.countLogged(takenOver)
	if row.Takeovers > 0 {
		row.Err = errors.Join(row.Err, fmt.Errorf("%d false takeovers", row.Takeovers))
	}
	if row.Err != nil {
		l.site.Keep()
		row.Err = fmt.Errorf("%s %s: %w\nall logs are in %s\n%s",
			servers, row.Mode, row.Err, l.site.Dir, l.site.LogTails())
	}
	return row
}
