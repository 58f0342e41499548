package e2e_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

var mariaDBPromotions = flag.Int("promotions", 3, "promotions in TestMariaDBPromotions")

func noError(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// startSteadyLoad returns a load, and a function that waits until it has committed some more transactions.
func startSteadyLoad(t *testing.T, s *e2e.Site) (*e2e.Running, func()) {
	load, err := s.StartLoad(e2e.Load{Seed: 1, Rate: 100, MaxRows: 4})
	noError(t, err)
	return load, func() {
		t.Helper()
		ctx := testContext(t)
		goal := load.Stats().Transactions + 30
		noError(t, sandbox.Poll(ctx, func() (bool, error) { return load.Stats().Transactions >= goal, nil }))
	}
}

func TestEnablingGTIDsUnderLoad(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLNoGTIDs.Options())
	var sites []*e2e.Site
	var relays []*e2e.Relay
	var loads []*e2e.Running
	var write func()
	for _, o := range []e2e.SiteOptions{{MySQL: m}, {MySQL: m, MySQLStore: true}, {MySQL: m, ExactlyOnce: true}} {
		s := site(t, o)
		noError(t, s.ExecMany(t.Context(), "ALTER TABLE orders_outbox ADD note INT")) // a layout tied to an offset
		var load *e2e.Running
		load, write = startSteadyLoad(t, s)
		sites, relays, loads = append(sites, s), append(relays, start(t, s, e2e.RelayOptions{})), append(loads, load)
	}
	restart := func() {
		write()
		for i, s := range sites {
			relays[i].Kill()
			relays[i] = start(t, s, e2e.RelayOptions{})
		}
		write()
		for i, s := range sites {
			waitRelayed(t, s, relays[i])
		}
	}
	for _, step := range []string{
		"enforce_gtid_consistency = ON", "gtid_mode = OFF_PERMISSIVE", "gtid_mode = ON_PERMISSIVE", "gtid_mode = ON",
	} {
		noError(t, m.Exec(t.Context(), "SET GLOBAL "+step))
		restart()
	}
	for _, r := range relays {
		waitStatus(t, r, "a checkpoint of GTIDs", func(s status.Status) bool {
			return s.Checkpoint.GTIDSet != "" && !strings.Contains(s.Checkpoint.GTIDSet, "binlog")
		})
	}
	restart()
	for i, s := range sites {
		noError(t, loads[i].Stop().Err)
		waitRelayed(t, s, relays[i])
		stop(t, relays[i])
		report := judge(t, s, relaytest.Options{Restarts: 5})
		t.Logf("%d rows, %d duplicates", report.Committed, report.Duplicates)
		if i == 2 && report.Duplicates > 0 {
			t.Error("duplicates under exactly-once")
		}
	}
	last := start(t, sites[0], e2e.RelayOptions{})
	insert(t, sites[0], three...)
	waitRelayed(t, sites[0], last)
	stop(t, last)
	stored, err := os.ReadFile(sites[0].CheckpointPath())
	noError(t, err)
	if !strings.Contains(string(stored), `"gtid_set"`) || regexp.MustCompile(`binlog\.\d+:|"cursor"`).Match(stored) {
		t.Errorf("the checkpoint does not have only GTIDs as its position: %s", stored)
	}
}

// The promotions take turns: planned, after a kill that loses published transactions, and while the relay is stopped.
//
//tier:slow
func TestMariaDBPromotions(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	type node struct {
		*sandbox.MySQL
		address *sandbox.Proxy // outlives the server
	}
	proxy := func(m *sandbox.MySQL) *sandbox.Proxy {
		p, err := sandbox.NewProxy(m.Addr())
		noError(t, err)
		t.Cleanup(func() { p.Close() })
		return p
	}
	newServer := func() *sandbox.MySQL { return sandbox.RunMySQL(t, sandbox.MariaDB11.Options()) }
	primary, replica := node{MySQL: newServer()}, node{MySQL: newServer()}
	primary.address, replica.address = proxy(primary.MySQL), proxy(replica.MySQL)
	noError(t, replica.Follow(ctx, primary.MySQL))
	writes := proxy(primary.MySQL)
	s := site(t, e2e.SiteOptions{
		MySQL: primary.MySQL, Writes: writes.Addr(), Sources: []string{primary.address.Addr(), replica.address.Addr()},
		SourceConfig: ", read_from: primary, on_divergence: continue",
	})
	r, logs := start(t, s, e2e.RelayOptions{}), ""
	for n := range *mariaDBPromotions {
		load, write := startSteadyLoad(t, s)
		write()
		waitRelayed(t, s, r)
		noError(t, replica.CatchUp(ctx, primary.MySQL))
		crash, stopped := n%3 == 1, n%3 == 2
		if stopped {
			stop(t, r)
			logs += r.Log()
			write()
		}
		if crash {
			noError(t, replica.Exec(ctx, "STOP SLAVE"))
			write()
			waitRelayed(t, s, r)
			noError(t, primary.Kill())
		}
		load.Stop() // it writes as root, whom read_only does not stop
		if !crash {
			noError(t, primary.Exec(ctx, "SET GLOBAL read_only = ON"))
			noError(t, replica.CatchUp(ctx, primary.MySQL))
		}
		primary, replica = replica, primary
		noError(t, primary.Promote(ctx))
		writes.Retarget(primary.Addr())
		noError(t, s.Move(primary.MySQL))
		noError(t, s.ExecMany(ctx, fmt.Sprintf("ALTER TABLE orders_outbox AUTO_INCREMENT = %d; "+ // past the lost ids
			"ALTER TABLE shipments_outbox AUTO_INCREMENT = %d", (n+1)*1e6, (n+1001)*1e6)))
		insert(t, s, e2e.Row{Kind: "order", Key: "promoted"})
		if crash {
			replica.MySQL = newServer()
		}
		noError(t, replica.Follow(ctx, primary.MySQL))
		replica.address.Retarget(replica.Addr())
		if stopped {
			r = start(t, s, e2e.RelayOptions{})
		}
	}
	waitRelayed(t, s, r)
	stop(t, r)

	// Without the transactions that the relay reported as lost, the topics must equal the last primary's tables.
	reported, gone := new(gtid.Set), 0
	for _, m := range regexp.MustCompile(`on_divergence: continue.* transactions=(\S+)`).
		FindAllStringSubmatch(logs+r.Log(), -1) {
		lost, err := gtid.ParseSet(m[1])
		noError(t, err)
		reported.AddSet(lost)
	}
	v := relaytest.NewValidator(relaytest.Options{})
	noError(t, s.ReadOracle(ctx, v))
	noError(t, s.Consume(ctx, func(m relaytest.Message) error {
		name, _, _ := strings.Cut(string(m.Headers[len(m.Headers)-1].Value), "#")
		id, err := gtid.Parse(name)
		if reported.Contains(id) {
			gone++
		} else {
			v.Received(m)
		}
		return err
	}))
	report := v.Report()
	t.Logf("%d rows survived, %d duplicates; the servers lost %d published rows: %s",
		report.Committed, report.Duplicates, gone, reported)
	if noError(t, report.Err()); report.Duplicates > 0 || gone == 0 {
		t.Error("want no duplicates, and a loss to compare")
	}
}

func TestCommandsUseTheServersOwnPositions(t *testing.T) {
	t.Parallel()
	for flavor, form := range map[sandbox.Flavor]string{
		sandbox.MySQLNoGTIDs: `^binlog\.\d{6}:\d+$`, sandbox.MariaDB11: `^0-\d+-\d+$`,
	} {
		t.Run(string(flavor), func(t *testing.T) {
			t.Parallel()
			s := site(t, e2e.SiteOptions{MySQL: sandbox.RunMySQL(t, flavor.Options()), MySQLStore: true})
			r := start(t, s, e2e.RelayOptions{Args: []string{"--set", "on_halt=wait"}})
			run := func(code int, args ...string) string {
				t.Helper()
				out, err := r.Command(testContext(t), args...)
				if t.Log(args, "\n", out.Stdout, out.Stderr); err != nil || out.Code != code {
					t.Fatalf("exit code %d, %v", out.Code, err)
				}
				return out.Stdout
			}
			noError(t, s.ExecMany(t.Context(), "SET binlog_format = STATEMENT; "+
				e2e.InsertStatement(e2e.Row{Kind: "order", Key: "statement"})))
			afterHalt, err := s.Executed(t.Context())
			noError(t, err)
			insert(t, s, e2e.Row{Kind: "order", Key: "a"})
			var halt *status.Halt
			waitStatus(t, r, "a halt", func(s status.Status) bool { halt = s.Halt; return halt != nil })
			run(0, "skip", halt.Position)
			waitStatus(t, r, "catching up", func(s status.Status) bool { return s.Halt == nil && s.CaughtUp })
			waitAllSaved(t, s, r) // CaughtUp may date from before the halt
			waitStatus(t, r, "the retention headroom", func(status.Status) bool {
				bytes, _ := r.Metric(t.Context(), `outbox_relay_binlog_distance_bytes{source="`+s.Name+`"}`)
				return bytes > 0
			})
			run(0, "status")
			stop(t, r)
			if strings.Contains(run(0, "check"), "sync_binlog=0") != (flavor == sandbox.MariaDB11) {
				t.Error("check must warn of MariaDB's default for sync_binlog, and not of MySQL's")
			}
			var shown struct {
				Position string `json:"gtid_set"`
			}
			noError(t, json.Unmarshal([]byte(run(0, "checkpoint", "show", "--json")), &shown))
			const foreign = "0a000000-0000-0000-0000-000000000001:1-5"
			run(1, "checkpoint", "set", foreign)
			if !strings.Contains(run(0, "checkpoint", "set", foreign, "--offline", "--dry-run"), "cannot be compared") {
				t.Error("positions of different kinds were compared")
			}
			run(0, "checkpoint", "set", afterHalt.String())
			run(0, "run", "--until-caught-up")
			n, header := deliveriesOf(t, s, "a")
			positions := []string{halt.Position, shown.Position, header}
			if n != 2 || len(slices.DeleteFunc(slices.Clone(positions), regexp.MustCompile(form).MatchString)) > 0 {
				t.Errorf("%d deliveries, positions %q", n, positions)
			}
		})
	}
}
