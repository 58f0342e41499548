package e2e_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// writePair is a primary and a replica without read_only. A polling and a marking relay know both, the replica first.
// With all privileges, nothing but the relays themselves keeps their writes on the primary.
type writePair struct {
	t                *testing.T
	primary, replica *sandbox.MySQL
	sites            map[string]markSite // by mode
	relays           map[string]*e2e.Relay
	replicaWrites    int // when it became the replica
	rows             int
}

func newWritePair(t *testing.T, privileges string) *writePair {
	p := &writePair{
		t: t, primary: sandbox.RunMySQL(t, sandbox.MySQLOptions{}), replica: sandbox.RunMySQL(t, sandbox.MySQLOptions{}),
		relays: map[string]*e2e.Relay{},
	}
	p.follow()
	o := e2e.SiteOptions{
		MySQL: p.primary, Sources: []string{p.replica.Addr(), p.primary.Addr()}, SourceConfig: ", on_divergence: continue",
	}
	p.sites = map[string]markSite{"poll": newPollSite(t, o), "binlog": newMarkSite(t, o)}
	for _, s := range p.sites {
		s.exec("GRANT " + privileges + " ON *.* TO <user>")
	}
	sandbox.Require(t, p.replica.CatchUp(testContext(t), p.primary))
	for mode, s := range p.sites {
		p.relays[mode] = s.start("action: mark")
	}
	p.settle()
	return p
}

func (p *writePair) follow() {
	ctx := testContext(p.t)
	sandbox.Require(p.t, p.replica.Follow(ctx, p.primary))
	p.replicaWrites = p.ownWrites(p.replica)
	sandbox.Require(p.t, p.replica.Exec(ctx, "SET GLOBAL read_only = OFF"))
}

// ownWrites returns the number of the last transaction that a server has itself committed.
func (p *writePair) ownWrites(m *sandbox.MySQL) int {
	db, err := m.Open("")
	sandbox.Require(p.t, err)
	defer db.Close()
	var uuid, executed string
	sandbox.Require(p.t, db.QueryRow("SELECT @@server_uuid, @@gtid_executed").Scan(&uuid, &executed))
	_, own, _ := strings.Cut(executed, uuid)
	own, _, _ = strings.Cut(own, ",")
	n, _ := strconv.Atoi(own[strings.LastIndexAny(own, ":-")+1:]) // 0 without any
	return n
}

func (p *writePair) expectUntouchedReplica() {
	p.t.Helper()
	if n := p.ownWrites(p.replica) - p.replicaWrites; n != 0 {
		p.t.Fatalf("%d writes to the replica", n)
	}
}

// insert writes rows with keys of their own to each site.
func (p *writePair) insert(ctx context.Context, n int) error {
	var values []string
	for range n {
		p.rows++
		values = append(values, fmt.Sprintf("('order', '%d', 'Written', '{}', UUID())", p.rows))
	}
	for _, s := range p.sites {
		_, err := s.DB.ExecContext(ctx, "INSERT INTO orders_outbox "+
			"(aggregate_type, aggregate_id, event_type, payload, idempotency_key) VALUES "+strings.Join(values, ", "))
		if err != nil {
			return err
		}
	}
	return nil
}

// settle waits until both relays have marked a new row, and the replica has that.
func (p *writePair) settle() {
	p.t.Helper()
	sandbox.Require(p.t, p.insert(testContext(p.t), 1))
	for _, s := range p.sites {
		s.await(fmt.Sprintf("SELECT status FROM orders_outbox WHERE aggregate_id = '%d'", p.rows), "PUBLISHED")
	}
	p.sites["poll"].awaitAllPublished()
	p.expectUntouchedReplica()
}

// load inserts rows until the returned function is called or the primary fails. It returns once both relays are busy.
func (p *writePair) load() (stop func()) {
	const marked = "SELECT COUNT(*) FROM orders_outbox WHERE status = 'PUBLISHED'"
	before := map[string]string{}
	for mode, s := range p.sites {
		before[mode] = s.value(marked)
	}
	stopped := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for p.insert(p.t.Context(), 10) == nil {
			select {
			case <-stopped:
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
	})
	for mode, s := range p.sites {
		s.await("SELECT ("+marked+") > "+before[mode], "1")
	}
	return func() {
		close(stopped)
		wg.Wait()
	}
}

func (p *writePair) promote() {
	p.t.Helper()
	p.expectUntouchedReplica()
	sandbox.Require(p.t, p.replica.Promote(testContext(p.t)))
	p.primary, p.replica = p.replica, p.primary
	for _, s := range p.sites {
		sandbox.Require(p.t, s.Move(p.primary))
	}
}

// switchOver demotes the primary with read_only alone. It returns the commits that followed on that server.
func (p *writePair) switchOver() (late int) {
	ctx, old := testContext(p.t), p.primary
	p.load()()
	sandbox.Require(p.t, p.insert(ctx, 200))
	sandbox.Require(p.t, old.Exec(ctx, "SET GLOBAL read_only = ON"))
	before := p.ownWrites(old)
	sandbox.Require(p.t, p.replica.CatchUp(ctx, old))
	p.promote()
	p.sites["poll"].awaitAllPublished()
	p.follow()
	p.settle()
	return p.replicaWrites - before
}

// kill promotes the replica with what it has applied, and then rebuilds the old primary.
func (p *writePair) kill() {
	ctx, old := testContext(p.t), p.primary
	stop := p.load()
	sandbox.Require(p.t, old.Kill())
	stop()
	waitStatus(p.t, p.relays["poll"], "the refusal of the replica", func(st status.Status) bool {
		return strings.Contains(st.Source.LastError, "is a replica")
	})
	p.promote()
	sandbox.Require(p.t, p.insert(ctx, 1))
	waitRelayed(p.t, p.sites["binlog"].Site, p.relays["binlog"])
	old.AddArgs("--super-read-only=ON")
	sandbox.Require(p.t, old.CloneFrom(ctx, p.primary))
	p.follow()
	p.settle()
}

// reconcile compares a site's table with its topics.
func (p *writePair) reconcile(mode string) {
	s, copies, most := p.sites[mode], map[string]int{}, 0
	sandbox.Require(p.t, s.Consume(testContext(p.t), func(m relaytest.Message) error {
		copies[string(m.Key)]++
		most = max(most, copies[string(m.Key)])
		return nil
	}))
	var committed []string
	keys, lost := s.value("SELECT JSON_ARRAYAGG(aggregate_id) FROM orders_outbox"), 0
	sandbox.Require(p.t, json.Unmarshal([]byte(keys), &committed))
	for _, key := range committed {
		if copies[key] == 0 {
			lost++
		}
	}
	p.t.Logf("%s: %d rows, %d lost, at most %d copies of one, %s left unmarked", mode, len(committed), lost, most,
		s.value("SELECT COUNT(*) FROM orders_outbox WHERE status <> 'PUBLISHED'"))
	if len(committed) == 0 || lost > 0 || most > 3 {
		p.t.Errorf("%s: rows are lost, or were sent more than three times", mode)
	}
}

// WRITE_FAILOVERS sets the number of switchovers, and of kills.
//
//tier:slow
func TestWritesFollowThePrimary(t *testing.T) {
	t.Parallel()
	rounds, _ := strconv.Atoi(os.Getenv("WRITE_FAILOVERS"))
	// These override read_only. MySQL has no conditional COMMIT, so each of the three write sessions may finish one.
	t.Run("all privileges", func(t *testing.T) { moveThePrimary(t, "ALL", max(rounds, 1), 3) })
	if rounds > 0 {
		t.Run("ordinary account", func(t *testing.T) { moveThePrimary(t, "REPLICATION CLIENT", rounds, 0) })
	}
}

func moveThePrimary(t *testing.T, privileges string, rounds, mayFinish int) {
	p, late := newWritePair(t, privileges), 0
	for range rounds {
		n := p.switchOver()
		if late += n; n > mayFinish {
			t.Fatalf("%d writes to the demoted primary", n)
		}
		p.kill()
	}
	t.Logf("%d switchovers and %[1]d kills; %d commits were under way when read_only was set", rounds, late)
	p.reconcile("poll")
	p.reconcile("binlog")

	// The configuration already names the new mode when run prints this command.
	stop(t, p.relays["binlog"])
	sandbox.Require(t, p.insert(testContext(t), 1))
	expectCommand(t, p.relays["binlog"], 1, p.replica.Addr()+" is a replica", "switch-mode", "poll", pollMode)
	p.expectUntouchedReplica()
}

func TestStandbyOfAPollerWarnsOfAnotherDestination(t *testing.T) {
	t.Parallel()
	s := newPollSite(t, e2e.SiteOptions{})
	s.add("order", "a")
	s.start("action: mark")
	s.awaitAllPublished()
	broker := sandbox.SharedKafka(t).Addrs()[0]
	standby := start(t, s.Site, e2e.RelayOptions{
		Checkpoint: s.CheckpointPath() + "2", Brokers: []string{strings.Replace(broker, "127.0.0.1", "localhost", 1)},
	})
	waitStatus(t, standby, "a warning in the log", func(status.Status) bool {
		return strings.Contains(standby.Log(), "of the same name polls it for a different destination")
	})
}

func TestSwitchModeRefusesRowsInAnUnknownStatus(t *testing.T) {
	t.Parallel()
	s := newPollSite(t, e2e.SiteOptions{})
	s.exec("GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO <user>; " +
		"ALTER TABLE orders_outbox MODIFY status VARCHAR(16) NOT NULL DEFAULT 'PENDING'")
	s.add("order", "retried")
	s.exec("UPDATE orders_outbox SET status = 'RETRY'")
	r := s.drain(0, "action: mark")
	expectCommand(t, r, 1, `1 with "RETRY"`, "switch-mode", "binlog")
	s.exec("UPDATE orders_outbox SET status = 'PENDING'")
	expectCommand(t, r, 0, "switched to binlog mode", "switch-mode", "binlog")
	expectDeliveries(t, s.Site, map[string]int{"retried": 1})
}
