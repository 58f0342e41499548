package e2e_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

const (
	moveAddress = `address: \[.*?\]`
	moveBrokers = `brokers: \[.*?\]`
	moveRewind  = `outbox-relay checkpoint set --time "$TIME"`
	movePolled  = "Repeating rows in poll mode"
	moveLost    = "When the old cluster is gone"
	moveAudit   = "audit: {enabled: true, delay: 2s}"
)

var moveStores = map[string]e2e.SiteOptions{
	"file": {}, "mysql": {MySQLStore: true}, "kafka": {KafkaStore: true}, "exactly-once": {ExactlyOnce: true},
}

// moveSetups are the least that a relay can have, and what the checklist recommends.
var moveSetups = map[string]e2e.SiteOptions{"plain": {}, "checklist": {MySQLStore: true, Config: moveAudit}}

//tier:slow
func TestMoveByReplication(t *testing.T) {
	t.Parallel()
	for name, o := range moveSetups {
		t.Run(name, func(t *testing.T) {
			blue := sandbox.RunMySQL(t, sandbox.MySQLOptions{Version: "8.0"})
			green := sandbox.RunMySQL(t, sandbox.MySQLOptions{Version: "8.4"})
			writes := sandbox.RunProxy(t, blue.Addr())
			o.MySQL, o.Writes = blue, writes.Addr()
			sandbox.Require(t, green.Follow(testContext(t), blue))
			m := newMoveOperator(t, o)
			sandbox.Require(t, green.CatchUp(testContext(t), blue))
			sandbox.Require(t, green.Exec(testContext(t), "FLUSH LOCAL BINARY LOGS"))
			sandbox.Require(t, green.PurgeAllBut(testContext(t), 1)) // as if it had started from a backup
			if o.Config == moveAudit {
				m.awaitAudit() // as the page says, because the new server has no binlog from before the backup
			}
			m.names = []string{"old-db:3306", blue.Addr(), "new-db:3306", green.Addr()}
			// A replica that lags fails the check. As the page says, the operator lets it catch up and checks again.
			sandbox.Require(t, green.Exec(testContext(t), "STOP REPLICA SQL_THREAD"))
			m.awaitPublished()
			m.prints(1, "outbox-relay check --set source.address="+blue.Addr()+","+green.Addr(), "and check again")
			m.stopLoad() // on a busy machine it might never catch up
			sandbox.Require(t, green.Exec(testContext(t), "START REPLICA SQL_THREAD"))
			sandbox.Require(t, green.CatchUp(testContext(t), blue))
			m.steps["# Set source.address to both"] = func() {
				m.startLoad()
				m.edit(moveAddress, fmt.Sprintf("address: [%q, %q], read_from: primary", blue.Addr(), green.Addr()))
			}
			m.steps["# Make the old server read-only"] = func() {
				m.awaitWrites()
				ctx := testContext(t)
				sandbox.Require(t, blue.Exec(ctx, "SET GLOBAL super_read_only = ON"))
				sandbox.Require(t, green.CatchUp(ctx, blue))
				sandbox.Require(t, green.Promote(ctx))
				writes.Retarget(green.Addr())
				writes.Cut()
				sandbox.Require(t, m.Move(green))
				m.awaitWrites()
			}
			m.steps["# Remove the old server"] = func() { m.edit(moveAddress, fmt.Sprintf("address: [%q]", green.Addr())) }
			m.follow("A new MySQL, by replication", 0)
			sandbox.Require(t, blue.Kill())
			m.account(0, sandbox.SharedKafka(t).Addrs())
		})
	}
}

//tier:slow
func TestMoveByDumpAndRestore(t *testing.T) {
	t.Parallel()
	for name, o := range moveSetups {
		t.Run(name, func(t *testing.T) {
			old, next := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.RunMySQL(t, sandbox.MySQLOptions{})
			o.MySQL = old
			m := newMoveOperator(t, o)
			m.path = append(m.path, filepath.Dir(old.Tool(t, "mysql")), filepath.Dir(old.Tool(t, "mysqldump")))
			client := func(server *sandbox.MySQL) string { return "-h " + strings.Replace(server.Addr(), ":", " -P ", 1) }
			// A forgotten job writes a row just before the dump.
			late := quote.Shell(e2e.InsertStatement(e2e.Row{Kind: "order", Key: "late"}))
			m.names = []string{
				"mysqldump -h old-db", "mysql " + m.Database() + " -e " + late + "; mysqldump " + client(old),
				"-h new-db", client(next), "shop", m.Database(),
			}
			check := "outbox-relay check --set checkpoint.store=file --set source.address=" + next.Addr()
			grant := func() {
				m.run(0, "outbox-relay config grants --mysql | sed 's/<password>/relay/' | mysql "+client(next))
			}
			m.steps["# Stop the application's writes"] = m.stopLoad
			m.steps["# Set source.address to the new"] = func() {
				if !o.MySQLStore {
					m.prints(1, check, "to move to this server: stop the application's writes")
				}
				m.edit(moveAddress, fmt.Sprintf("address: [%q]", next.Addr()))
				sandbox.Require(t, old.Kill())
			}
			m.steps["# Create the relay's account"] = grant
			m.steps["# Let the application write"] = func() {
				sandbox.Require(t, m.Move(next))
				m.startLoad()
				m.awaitWrites()
			}
			m.follow("A new MySQL, by dump and restore", 0)
			m.account(0, sandbox.SharedKafka(t).Addrs())
		})
	}
}

// A dump that keeps the GTIDs needs no new position, but only if the relay has read all of them.
//
//tier:slow
func TestMoveByADumpWithGTIDs(t *testing.T) {
	t.Parallel()
	old, next := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	m := newMoveOperator(t, e2e.SiteOptions{MySQL: old, Config: moveAudit})
	m.stop()
	m.awaitWrites()
	m.stopLoad()
	m.run(0, old.Tool(t, "mysqldump")+" --single-transaction --databases "+m.Database()+" | "+next.Tool(t, "mysql"))
	m.run(0, "outbox-relay config grants --mysql | sed 's/<password>/relay/' | "+next.Tool(t, "mysql"))
	check := "outbox-relay check --set source.address=" + next.Addr()
	m.prints(1, check, "a planned move, let the original server's relay catch up first")
	m.start()
	m.awaitAudit() // it cannot read these transactions on the new server either
	m.stop()
	m.run(0, check)
	m.edit(moveAddress, fmt.Sprintf("address: [%q]", next.Addr()))
	sandbox.Require(t, m.Move(next))
	m.start()
	m.startLoad()
	m.account(0, sandbox.SharedKafka(t).Addrs())
}

//tier:slow
func TestMoveToANewKafka(t *testing.T) {
	t.Parallel()
	old, next := sandbox.SharedKafka(t), sandbox.RunKafka(t, sandbox.KafkaOptions{})
	for store, o := range moveStores {
		t.Run("planned/"+store, func(t *testing.T) {
			m := newMoveOperator(t, o)
			m.createTopics(next)
			m.names = []string{"new-kafka:9092", next.Addrs()[0], "old-kafka:9092", old.Addrs()[0]}
			m.steps["# Set kafka.brokers to the new"] = func() { m.useBrokers(next.Addrs()[0]) }
			m.edit(`start: ".*?", `, "") // as check advises after the first start
			m.follow("A new Kafka cluster", 0)
			m.account(0, old.Addrs(), next.Addrs())
		})
		t.Run("planned and audited/"+store, func(t *testing.T) {
			audited := o
			audited.Config = moveAudit
			m := newMoveOperator(t, audited)
			m.createTopics(next)
			m.names = []string{"new-kafka:9092", next.Addrs()[0], "old-kafka:9092", old.Addrs()[0]}
			m.steps["# Set kafka.brokers to the new"] = func() { m.useBrokers(next.Addrs()[0]) }
			m.follow("A new Kafka cluster", 0)
			m.awaitAudit()
			if a := m.status().Audit; !a.Verified {
				t.Error(a.Summary)
			}
			m.account(0, old.Addrs(), next.Addrs())
		})
		t.Run("lost/"+store, func(t *testing.T) {
			audited := o
			audited.Config = moveAudit
			m := newMoveOperator(t, audited)
			m.createTopics(next)
			m.names = []string{"new-kafka:9092", next.Addrs()[0], "1 minute", "1 second"}
			m.steps["# Set kafka.brokers to the new"] = func() { m.useBrokers(next.Addrs()[0]) }
			m.awaitAuditBeyond(time.Now()) // so that the rewind does not reach the first rows
			m.stopConsumers()
			m.awaitWrites()
			m.awaitAuditBeyond(time.Now()) // the audit has confirmed rows that no consumer has read
			m.follow(moveLost, 0)
			m.lostCheckpoint = o.KafkaStore || o.ExactlyOnce
			m.account(1, old.Addrs(), next.Addrs())
		})
		t.Run("mirror/"+store, func(t *testing.T) {
			if o.MySQLStore {
				o = moveSetups["checklist"]
			}
			m := newMoveOperator(t, o)
			m.createTopics(next)
			if o.KafkaStore || o.ExactlyOnce {
				topic, compact := "outbox-relay."+m.Name+".checkpoint", map[string]string{"cleanup.policy": "compact"}
				sandbox.Require(t, next.CreateTopic(testContext(t), topic, 1, 0, compact))
				m.moveToMirror(next.Addrs(), topic)
			} else {
				m.moveToMirror(next.Addrs())
			}
		})
	}
}

// The rows that the audit has not read back may be missing from the old cluster, and are deleted once it passes them.
//
//tier:slow
func TestMoveToANewKafkaWithTheAudit(t *testing.T) {
	t.Parallel()
	next := sandbox.RunKafka(t, sandbox.KafkaOptions{})
	const retention = "action: mark, retention: 1s"
	for name, c := range map[string]struct {
		e2e.SiteOptions

		action string
	}{
		"delete":              {action: "action: delete"},
		"retention":           {e2e.SiteOptions{MySQLStore: true}, retention},
		"exactly-once delete": {e2e.SiteOptions{ExactlyOnce: true}, "action: delete"},
		"poll":                {e2e.SiteOptions{}, retention},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c.Config = moveAudit
			m := prepareMoveOperator(t, c.SiteOptions)
			sandbox.Require(t, m.AddStatusColumns(testContext(t)))
			for range 2 { // rules
				m.edit(`preset: outbox,`, "preset: 'outbox', after_publish: {"+c.action+"},")
			}
			m.createTopics(next)
			m.names = []string{"new-kafka:9092", next.Addrs()[0], "1 minute", "1 second"}
			if name == "poll" {
				m.edit(`start: ".*?", `, "mode: poll, ")
				// As replay advises, since this retention is shorter than the rewind.
				replay := strings.TrimSpace(m.block(movePolled, 0)) + " --from table"
				m.names = append(m.names, "outbox-relay verify", ":", moveRewind, replay)
			}
			m.start()
			insert := func(key string) {
				sandbox.Require(t, m.Insert(testContext(t), e2e.Row{Kind: "order", Key: key}))
			}
			rows := func() (n int) {
				sandbox.Require(t, m.DB.QueryRow("SELECT COUNT(*) FROM orders_outbox").Scan(&n))
				return n
			}
			awaitDeleted := func() {
				m.await("the rows are audited and deleted", func() bool {
					if s := m.status(); s.Audit != nil && s.Audit.Missing+s.Audit.Unknown > 0 {
						t.Fatal(s.Audit.Summary)
					}
					return rows() == 0
				})
			}
			m.await("a first pass", func() bool { a := m.status().Audit; return a != nil && a.Verified })
			insert("audited")
			sandbox.Require(t, m.Insert(testContext(t), e2e.Row{Kind: "shipment", Key: "kept"})) // only on the old cluster
			kept := time.Now()
			awaitDeleted()
			m.awaitAuditBeyond(kept)
			unaudited := false
			m.steps["systemctl stop"] = func() {
				// It has waited, so its time is before the rewind.
				sandbox.Require(t, m.ExecMany(testContext(t), "SET timestamp = UNIX_TIMESTAMP() - 2 * 86400;"+
					"BEGIN;"+e2e.InsertStatement(e2e.Row{Kind: "order", Key: "unaudited"})+
					";SET timestamp = DEFAULT; COMMIT"))
				m.await("the row is published", func() bool {
					return strings.Contains(m.keysIn(sandbox.SharedKafka(t).Addrs()), "unaudited")
				})
				m.stop()
				unaudited = rows() > 0 // on a slow machine the audit may have passed it
			}
			m.steps["# Set kafka.brokers to the new"] = func() { m.useBrokers(next.Addrs()[0]) }
			m.steps["# Dismiss the possible loss"] = m.dismissMove
			m.stopConsumers()
			m.follow(moveLost, 0)
			insert("later")
			awaitDeleted()
			if keys := m.keysIn(next.Addrs()); unaudited && !strings.Contains(keys, "unaudited") {
				t.Errorf("the new cluster has the keys %q", keys)
			}
		})
	}
}

// dismissMove dismisses the possible loss of a move, but not the rows that the audit has reported.
func (m *moveOperator) dismissMove() {
	m.awaitLosses()
	for _, l := range m.losses {
		if m.t.Log(l.Problem().Line()); l.Reason != loss.Audit {
			m.run(0, l.Dismiss)
		}
	}
}

func (m *moveOperator) awaitLosses() {
	m.await("the relay notices the move", func() bool {
		m.losses = m.status().PossibleLosses
		return len(m.losses) > 0
	})
}

// The audit has confirmed a row in the lost cluster, but no consumer has read the row's record there.
//
//tier:slow
func TestUnreadRowsOfALostClusterReachTheNewCluster(t *testing.T) {
	t.Parallel()
	next := sandbox.RunKafka(t, sandbox.KafkaOptions{})
	for name, c := range map[string]struct {
		action    string
		poll, fix bool
		want      string // the keys in the new cluster
	}{
		"the row is deleted":        {action: "delete", want: "unread"},
		"poll":                      {action: "mark", poll: true, want: "unread"},
		"fix instead of dismissing": {action: "mark", fix: true, want: "read unread"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := prepareMoveOperator(t, e2e.SiteOptions{Config: moveAudit})
			sandbox.Require(t, m.AddStatusColumns(testContext(t)))
			m.replaceAll("preset: outbox,", "preset: outbox, after_publish: {action: "+c.action+"},")
			m.createTopics(next)
			m.names = []string{"new-kafka:9092", next.Addrs()[0], "1 minute", "1 second"}
			if c.poll {
				m.edit(`start: ".*?", `, "mode: poll, ")
				m.names = append(m.names, "outbox-relay verify", ":", moveRewind, strings.TrimSpace(m.block(movePolled, 0)))
			}
			m.start()
			m.await("a first pass", func() bool { a := m.status().Audit; return a != nil && a.Verified })

			// Each row is published and audited, and is too old for a rewind to a later time.
			publish := func(key string) {
				sandbox.Require(t, m.Insert(testContext(t), e2e.Row{Kind: "order", Key: key}))
				m.await("the row is marked or deleted", func() bool {
					const count = "SELECT COUNT(*) FROM orders_outbox WHERE status <> 'PUBLISHED' OR ?"
					var left int
					sandbox.Require(t, m.DB.QueryRow(count, c.action == "delete").Scan(&left))
					return left == 0
				})
				m.awaitAuditBeyond(time.Now().Add(time.Second))
			}
			publish("read")
			m.stopConsumers()
			publish("unread")

			m.steps["# Set kafka.brokers to the new"] = func() { m.useBrokers(next.Addrs()[0]) }
			m.steps["# Dismiss the possible loss"] = m.dismissMove
			if c.fix {
				m.steps["# Dismiss the possible loss"] = func() {
					m.awaitLosses()
					m.run(0, "outbox-relay fix --yes "+m.losses[0].ID)
				}
			}
			m.follow(moveLost, 0)
			m.stop()
			m.run(0, "outbox-relay run --until-caught-up")

			keys := slices.Compact(slices.Sorted(strings.FieldsSeq(m.keysIn(next.Addrs()))))
			if got := strings.Join(keys, " "); got != c.want {
				t.Errorf("the new cluster has the keys %q, want %q", got, c.want)
			}
		})
	}
}

// An audit begins at the present, even while older rows wait. A checkpoint in Kafka stays behind on the old cluster,
// so only the time keeps the move from passing those rows.
func TestTheTimeOfAMovePrecedesUnreadUnauditedAndUnpublishedRows(t *testing.T) {
	t.Parallel()
	block := (&moveOperator{t: t}).block(moveLost, 0)
	_, lines, _ := strings.Cut(block[:strings.Index(block, "systemctl stop")], "\n") // the lines after check
	// An operator's shell ignores exit codes, so this shell does too.
	chooseTime := func(s status.Status, consumed string) (chosen, complaint string) {
		status, err := json.Marshal(s)
		sandbox.Require(t, err)
		var stderr bytes.Buffer
		cmd := exec.Command("bash", "-c", `outbox-relay() { echo "$STATUS"; }; `+lines+`printf %s "$TIME"`)
		cmd.Env, cmd.Stderr = append(os.Environ(), "STATUS="+string(status), "CONSUMED="+consumed), &stderr
		out, _ := cmd.Output()
		return string(out), stderr.String()
	}

	const day = 24 * time.Hour
	for _, c := range []struct{ unread, unaudited, lag time.Duration }{
		{0, time.Minute, 0}, {0, time.Minute, day}, {0, day, day}, {time.Hour, time.Minute, 0}, {time.Hour, day, 0},
	} {
		began := time.Now().UTC()
		status := status.Status{LagSeconds: c.lag.Seconds(), Audit: &status.Audit{Through: began.Add(-c.unaudited)}}
		chosen, complaint := chooseTime(status, began.Add(-c.unread).Format(time.RFC3339))
		got, err := time.Parse(time.RFC3339, chosen)
		if err != nil || complaint != "" {
			t.Fatalf("%+v: got the time %q and the message %q", c, chosen, complaint)
		}
		if want := max(c.unread, c.unaudited, c.lag); time.Since(got) < want || began.Sub(got) > want+2*time.Minute {
			t.Errorf("%+v: the move goes back %v, want just over %v", c, time.Since(got), want)
		}
	}

	const consumed = "2026-03-01T10:00:00Z"
	clean := &status.Audit{Through: time.Now().UTC()}
	for name, c := range map[string]struct {
		audit    *status.Audit
		consumed string
	}{
		"a standby":            {nil, consumed},
		"no pass has ended":    {&status.Audit{}, consumed},
		"a row is missing":     {&status.Audit{Through: clean.Through, Missing: 1}, consumed},
		"CONSUMED is not set":  {clean, ""},
		"CONSUMED is an age":   {clean, "3h"},
		"CONSUMED has no zone": {clean, "2026-03-01 10:00"},
	} {
		if chosen, complaint := chooseTime(status.Status{Audit: c.audit}, c.consumed); chosen != "" || complaint == "" {
			t.Errorf("%s: got the time %q and the message %q, want only a message", name, chosen, complaint)
		}
	}
}

// keysIn returns the keys of a cluster's records, each followed by a space.
func (m *moveOperator) keysIn(brokers []string) (keys string) {
	o := relaytest.ConsumeOptions{Brokers: brokers, Topics: m.Topics(), ReadCommitted: true}
	sandbox.Require(m.t, relaytest.Consume(testContext(m.t), o, func(r relaytest.Message) error {
		keys += string(r.Key) + " "
		return nil
	}))
	return keys
}

// This is the short one of the moves: its mirror is a fake broker.
//
//tier:slow
func TestAMirrorThatLagsGetsTheRowsInOrder(t *testing.T) {
	t.Parallel()
	m := newMoveOperator(t, e2e.SiteOptions{})
	mirror, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(4, m.Topics()...))
	sandbox.Require(t, err)
	defer mirror.Close()
	m.prints(0, "outbox-relay check --set kafka.brokers="+mirror.ListenAddrs()[0], "it will report a possible loss")
	m.moveToMirror(mirror.ListenAddrs())
	m.prints(0, m.losses[0].Repeat+" --dry-run", "to be published (again)")
}

// One table marks its rows, and has some that were never published or have expired. The other deletes them.
//
//tier:slow
func TestAMirrorOfPolledRowsGetsThosePublishedSinceTheTime(t *testing.T) {
	t.Parallel()
	m := prepareMoveOperator(t, e2e.SiteOptions{Partitions: 1})
	sandbox.Require(t, m.AddStatusColumns(testContext(t)))
	m.edit(`start: ".*?", `, "mode: poll, ")
	mirror, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, m.Topics()...))
	sandbox.Require(t, err)
	defer mirror.Close()
	insert := func(key, set string) {
		sandbox.Require(t, m.ExecMany(testContext(t), e2e.InsertStatement(e2e.Row{Kind: "order", Key: key})+
			"; UPDATE orders_outbox SET "+set+" WHERE id = LAST_INSERT_ID()"))
	}
	insert("expired", "status = 'PUBLISHED', created_at = NOW() - INTERVAL 20 DAY, published_at = created_at")
	insert("failed", "status = 'FAILED'")
	insert("waited", "created_at = NOW() - INTERVAL 2 DAY")
	m.run(0, "outbox-relay run --until-caught-up")
	insert("pending", "status = 'PENDING'")
	m.useBrokers(mirror.ListenAddrs()[0])
	m.env = []string{"TIME=1h", "EARLIER=2h"}
	replay := m.block(movePolled, 0)
	m.run(0, replay)
	m.run(0, "outbox-relay run --until-caught-up")
	m.run(0, m.block(movePolled, 1))
	if keys := m.keysIn(mirror.ListenAddrs()); keys != "waited pending " {
		t.Errorf("the mirror has the keys %q", keys)
	}

	m.edit(`shipments_outbox, `, "shipments_outbox, after_publish: {action: delete}, ")
	sandbox.Require(t, m.Insert(testContext(t), e2e.Row{Kind: "shipment", Key: "deleted"}))
	m.run(0, "outbox-relay run --until-caught-up --set kafka.brokers="+sandbox.SharedKafka(t).Addrs()[0])
	table := " --table " + m.Database() + ".shipments_outbox"
	replay = strings.TrimSpace(replay) + table
	m.prints(1, replay, "rows that after_publish has deleted are not replayed")
	withBinlog := strings.NewReplacer("--time-column published_at", "--set source.mode=binlog", "--from table", "")
	verify := withBinlog.Replace(strings.TrimSpace(m.block(movePolled, 1))) + table
	m.prints(1, verify, "missing   "+m.Database()+".shipments_outbox")
	m.run(0, withBinlog.Replace(replay))
	m.prints(6, verify, "delivered      1") // the binlog is younger than the possible loss
	if keys := m.keysIn(mirror.ListenAddrs()); !strings.Contains(keys, "deleted") {
		t.Errorf("the mirror has the keys %q, and not the deleted row's", keys)
	}
}

func (m *moveOperator) createTopics(k *sandbox.Kafka) {
	for _, topic := range m.Topics() {
		sandbox.Require(m.t, k.CreateTopic(testContext(m.t), topic, 4, 0, nil))
	}
}

func (m *moveOperator) useBrokers(address string) {
	m.edit(moveBrokers, fmt.Sprintf("brokers: [%q]", address))
}

// moveToMirror follows the page. Each partition of the mirror lags by another amount; whole topics do not lag.
func (m *moveOperator) moveToMirror(mirror []string, whole ...string) {
	earlier := time.Now()
	m.awaitWrites()
	since := time.Now()
	m.awaitWrites()
	step := time.Since(since).Milliseconds() / 4
	m.awaitPublished()
	m.env = []string{"TIME=" + since.Format(time.RFC3339Nano), "EARLIER=" + earlier.Format(time.RFC3339Nano)}
	repeatable, lacking := 0, 0
	m.steps["# Stop the mirroring"] = func() {
		client, err := kgo.NewClient(kgo.SeedBrokers(mirror...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		sandbox.Require(m.t, err)
		defer client.Close()
		var copies []*kgo.Record
		stopped := map[string]bool{}
		o := relaytest.ConsumeOptions{
			Brokers: sandbox.SharedKafka(m.t).Addrs(), Topics: append(m.Topics(), whole...), ReadCommitted: true,
		}
		sandbox.Require(m.t, relaytest.Consume(testContext(m.t), o, func(r relaytest.Message) error {
			if partition := fmt.Sprint(r.Topic, r.Partition); strings.HasPrefix(r.Topic, m.Name) {
				stopped[partition] = stopped[partition] || r.Millis > since.UnixMilli()+step*int64(r.Partition)
				if stopped[partition] {
					lacking++
					return nil
				}
				if r.Millis >= since.Add(-100*time.Millisecond).UnixMilli() {
					repeatable++
				}
			}
			record := &kgo.Record{
				Topic: r.Topic, Partition: r.Partition, Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value),
				Timestamp: time.UnixMilli(r.Millis),
			}
			for _, h := range r.Headers {
				record.Headers = append(record.Headers, kgo.RecordHeader{Key: h.Key, Value: bytes.Clone(h.Value)})
			}
			copies = append(copies, record)
			return nil
		}))
		sandbox.Require(m.t, client.ProduceSync(context.Background(), copies...).FirstErr())
		m.useBrokers(mirror[0])
	}
	m.follow("A Kafka mirror that lags", 0)
	if l := m.losses[0]; l.Reason != loss.KafkaCluster || !strings.Contains(l.Problem().Line(),
		"checkpoint set --time 2") {
		m.t.Errorf("the possible loss is %s", l.Problem().Line())
	}
	report := m.account(1, mirror)
	if m.t.Logf("the mirror lacked %d rows", lacking); lacking == 0 || report.Duplicates > repeatable {
		m.t.Errorf("%d rows were repeated, but the mirror had only %d since the time", report.Duplicates, repeatable)
	}
}

// Ids from a sequence are in order, although the clocks of their writers are not.
//
//tier:slow
func TestAReplayOfPolledRowsKeepsTheOrderOfTheirIDs(t *testing.T) {
	t.Parallel()
	m := prepareMoveOperator(t, e2e.SiteOptions{Partitions: 1})
	sandbox.Require(t, m.AddStatusColumns(testContext(t)))
	m.edit(`start: ".*?", `, "mode: poll, ")
	sandbox.Require(t, m.Insert(testContext(t), e2e.Row{Kind: "order", Key: "a"}, e2e.Row{Kind: "order", Key: "b"}))
	sandbox.Require(t, m.ExecMany(testContext(t), "ALTER TABLE orders_outbox MODIFY id BIGINT NOT NULL, "+
		"DROP PRIMARY KEY, ADD PRIMARY KEY (id, created_at); "+
		"UPDATE orders_outbox SET created_at = NOW() - INTERVAL id SECOND"))
	m.run(0, "outbox-relay run --until-caught-up")
	if out := m.run(0, "outbox-relay replay --yes --since 1h"); strings.Contains(out, "order_by") {
		t.Errorf("replay advises another order:\n%s", out)
	}
	if keys := m.keysIn(sandbox.SharedKafka(t).Addrs()); keys != "a b a b " {
		t.Errorf("Kafka has the keys %q", keys)
	}
}
