//tier:slow

package e2e_test

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// One XA branch is prepared before the stall, and two are still open when the standby takes over.
func TestAStandbyTakesOverAStallWithXABranches(t *testing.T) {
	t.Parallel()
	for _, flavor := range []sandbox.Flavor{"", "8.4-nogtid", "mariadb-11.8"} {
		t.Run(cmp.Or(string(flavor), "default"), func(t *testing.T) {
			t.Parallel()
			o := e2e.SiteOptions{}
			if flavor != "" {
				o.MySQL = sandbox.RunMySQL(t, flavor.Options())
			}
			s := newMarkSite(t, o)
			prepare := func(kind, key string) {
				s.exec(fmt.Sprintf("XA START '%[1]s'; %[2]s; XA END '%[1]s'; XA PREPARE '%[1]s'",
					s.Name+key, e2e.InsertStatement(e2e.Row{Kind: kind, Key: key})))
			}
			commit := func(key string) {
				sandbox.Eventually(t, "the branch is detached and commits", func() bool {
					return s.ExecMany(testContext(t), "XA COMMIT '"+s.Name+key+"'") == nil
				})
			}
			r := s.start("action: mark")
			waitActive(t, r)
			standby := s.start("action: mark")
			waitStandby(t, standby)
			prepare("order", "before")
			s.add("late", "a")
			commit("before")
			prepare("order", "open")
			prepare("late", "waits")
			s.add("order", "b")
			s.awaitRecords(r, "order", 2)
			waitWaiting(t, s.Site, r, "late", 1)
			waitStatus(t, r, "the stall is stored", func(status.Status) bool { return checkpointOf(t, r).Stalled != nil })
			stop(t, r)

			commit("open")
			commit("waits")
			s.add("order", "c")
			s.awaitRecords(standby, "order", 4)
			waitWaiting(t, s.Site, standby, "late", 2)
			s.createKind("late", 2)
			s.await(statusCounts, "6 PUBLISHED")

			s.add("later", "d")
			s.add("order", "e")
			waitOthersStored(t, s.Site, standby)
			standby.Kill()
			s.add("order", "f")
			s.createKind("later", 1)
			s.start("action: mark")
			s.await(statusCounts, "9 PUBLISHED")
			s.judgeKinds(relaytest.Options{}, "order", "late", "later") // nothing is repeated
		})
	}
}

// haltedAt waits for a halt and returns its position.
func haltedAt(t *testing.T, r *e2e.Relay) (position string) {
	t.Helper()
	waitStatus(t, r, "a halt", func(st status.Status) bool {
		if st.Halt != nil {
			position = st.Halt.Position
		}
		return position != ""
	})
	return position
}

// A skip or a reload reads the waiting rows again. It must work while the source has them, and be refused afterwards.
func TestSkipsAndReloadsKeepTheRowsOfAStall(t *testing.T) {
	t.Parallel()
	for _, flavor := range []sandbox.Flavor{"", "8.4-nogtid", "mariadb-11.8"} {
		t.Run(cmp.Or(string(flavor), "default"), func(t *testing.T) {
			t.Parallel()
			m := sandbox.RunMySQL(t, flavor.Options())
			s := newMarkSite(t, e2e.SiteOptions{MySQL: m})
			r := s.start("action: none")
			waitActive(t, r)
			s.add("late", "a", "b")
			s.add("typo", "c")
			s.exec("SET SESSION binlog_format = STATEMENT; " + e2e.InsertStatement(e2e.Row{Kind: "skipped", Key: "d"}))
			s.add("order", "e")
			s.command(r, "skip", haltedAt(t, r))
			s.awaitRecords(r, "order", 1)

			s.exec("FLUSH BINARY LOGS")
			s.add("order", "f")
			s.awaitRecords(r, "order", 2)
			waitWaiting(t, s.Site, r, "typo", 1)
			sandbox.Require(t, m.PurgeAllBut(testContext(t), 1))
			refused := func(args ...string) {
				t.Helper()
				out, err := r.Command(testContext(t), args...)
				if err != nil || out.Code != 1 || !strings.Contains(out.Stderr, "has purged") {
					t.Fatalf("%v: %+v, %v", args, out, err)
				}
			}
			refused("skip", "--topic", s.Name+".typo")
			st := waitWaiting(t, s.Site, r, "late", 2)
			if x := st.Stall; st.PurgeNear == "" || *x.HeadroomSeconds != 0 || x.Topics[0].SkipCommand != "" {
				t.Errorf("status %+v, stall %+v", st, x)
			}
			config, err := r.Config()
			sandbox.Require(t, err)
			config = strings.Replace(config, "[order]", "[order, typo]", 1)
			if ok, err := r.Reload(testContext(t), config); ok || err != nil {
				t.Fatalf("reloaded %t: %v", ok, err)
			}
			s.add(e2e.PoisonKind, "g")
			poison := haltedAt(t, r)
			refused("skip", poison)

			s.createKind("late", 1)
			s.createKind("typo", 1)
			sandbox.Eventually(t, "the checkpoint has passed the stall, and the skip is accepted", func() bool {
				out, err := r.Command(testContext(t), "skip", poison)
				return err == nil && out.Code == 0
			})
			waitRelayed(t, s.Site, r)
			s.judgeKinds(relaytest.Options{}, "order", "late", "typo")
		})
	}
}

func TestStatusSaysThatAStallHasStoppedAMarkedSnapshot(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.First = "snapshot"
	s.add("typo", "a")
	s.fill(4, "'order'")
	waitStatus(t, s.start("action: mark"), "the snapshot waits", func(st status.Status) bool {
		return st.Stall != nil && !st.Stall.OthersFlow && strings.Contains(st.Stall.Blocked, "the snapshot is waiting")
	})
}

func TestAPauseAndAHaltKeepTheRowsOfAStall(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{KafkaConfig: ", compression: none"})
	r := s.start("action: mark")
	skip := func() { s.command(r, "skip", haltedAt(t, r)) }
	s.add("late", "a", "a")
	s.exec(`INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key)
VALUES ('late', 'a', 'Large', JSON_OBJECT('note', REPEAT('x', 2000000)), UUID())`) // poison once its topic exists
	s.add("late", "a")
	s.add("order", "b")
	s.add(e2e.PoisonKind, "c")
	s.add("order", "d")
	skip()
	s.awaitRecords(r, "order", 2)
	waitWaiting(t, s.Site, r, "late", 4)
	s.command(r, "pause")
	s.createKind("late", 1)
	s.awaitRecords(r, "late", 1) // which was in flight
	s.command(r, "resume")
	skip()
	s.await(rowStatuses, "a=PUBLISHED a=PUBLISHED a=FAILED a=PUBLISHED b=PUBLISHED c=FAILED d=PUBLISHED")
	s.exec("DELETE FROM orders_outbox WHERE status = 'FAILED'")
	s.judgeKinds(relaytest.Options{Restarts: 2}, "order", "late")
}

func TestAStallInASnapshotSurvivesAKill(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.First = "snapshot"
	s.fill(2, "IF(n % 3 = 0, 'late', 'order')")
	r := s.start("action: mark")
	waitWaiting(t, s.Site, r, "late", 34)
	s.add("order", "after")
	s.awaitRecords(r, "order", 67)
	r.Kill()
	s.expect("SELECT COUNT(*) FROM orders_outbox WHERE aggregate_type = 'late' AND status <> 'PENDING'", "0")

	r = s.start("action: mark")
	waitWaiting(t, s.Site, r, "late", 34)
	s.createKind("late", 2)
	s.await(statusCounts, "101 PUBLISHED")
	if early := s.markedEarly([]string{"order", "late"}); early > 0 {
		t.Errorf("%d marked rows are not in Kafka", early)
	}
}

func TestATopicWithoutWriteGetsMorePartitionsInItsStall(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Authorizer: true, Listeners: map[string]sandbox.KafkaListener{
		"LOGIN": {Mechanisms: []string{"PLAIN"}, Users: map[string]string{"relay": "relay"}},
	}})
	s := newMarkSite(t, e2e.SiteOptions{
		Kafka: k, KafkaConfig: ", sasl: {mechanism: plain, user: relay, password: relay}", Config: "limits: {buffer: 1MiB}",
	})
	topic := s.Name + ".tenant"
	denied := sandbox.ACL{User: "relay", Resource: "topic", Name: topic, Operation: sarama.AclOperationWrite, Deny: true}
	sandbox.Require(t, k.CreateTopic(testContext(t), topic, 2, 0, nil))
	sandbox.Require(t, k.Grant(denied,
		sandbox.ACL{User: "relay", Resource: "topic", Name: s.Name, Prefixed: true, Operation: sarama.AclOperationAll}))
	r := start(t, s.Site, e2e.RelayOptions{Brokers: k.ListenerAddrs("LOGIN")})
	waitActive(t, r)
	s.addLarge("tenant", 100)
	s.add("order", "a")
	waitOthersStored(t, s.Site, r)
	admin, err := k.Admin()
	sandbox.Require(t, err)
	defer admin.Close()
	sandbox.Require(t, admin.CreatePartitions(topic, 5, nil, false))
	s.addLarge("tenant", 100)
	waitWaiting(t, s.Site, r, "tenant", 200)
	sandbox.Require(t, k.Revoke(denied))
	waitRelayed(t, s.Site, r)

	records, last := 0, map[string]int{}
	o := relaytest.ConsumeOptions{Brokers: k.Addrs(), Topics: []string{topic}}
	sandbox.Require(t, relaytest.Consume(testContext(t), o, func(m relaytest.Message) error {
		for _, h := range m.Headers {
			if h.Key == "id" {
				key := fmt.Sprint(m.Partition, " ", string(m.Key))
				id, err := strconv.Atoi(string(h.Value))
				if err != nil || id <= last[key] {
					return fmt.Errorf("row %s follows row %d in partition and key %s", h.Value, last[key], key)
				}
				records, last[key] = records+1, id
			}
		}
		return nil
	}))
	if records != 200 {
		t.Errorf("%d records of 200 rows", records)
	}
}
