package e2e_test

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kfake"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

var leaderOutages = flag.Int("leader-outages", 2, "outages in TestRowsCommittedDuringALeaderOutageAreNotLost")

// markerSite is an exactly-once relay that deletes published rows. Its payment topic has one replica, on broker 3.
type markerSite struct {
	*e2e.Site
	t     *testing.T
	kafka *sandbox.Kafka
	relay *e2e.Relay
	keys  []string
}

func (s *markerSite) start() {
	s.relay = start(s.t, s.Site, e2e.RelayOptions{RuleConfig: ", after_publish: {action: delete}"})
}

func (s *markerSite) createTopic(kind string, replicas ...int32) {
	oneCopy := "1"
	withKafkaAdmin(s.t, s.kafka, func(admin sarama.ClusterAdmin) error {
		return admin.CreateTopic(s.Name+"."+kind, &sarama.TopicDetail{
			NumPartitions: -1, ReplicationFactor: -1, ReplicaAssignment: map[int32][]int32{0: replicas},
			ConfigEntries: map[string]*string{"min.insync.replicas": &oneCopy},
		}, false)
	})
}

// payments counts the payment topic's records by key.
func (s *markerSite) payments(committed bool) map[string]int {
	got := map[string]int{}
	o := relaytest.ConsumeOptions{Brokers: s.kafka.Addrs(), Topics: []string{s.Name + ".payment"}}
	o.ReadCommitted = committed
	err := relaytest.Consume(testContext(s.t), o, func(m relaytest.Message) error { got[string(m.Key)]++; return nil })
	if err != nil {
		s.t.Fatal(err)
	}
	return got
}

// holdOpen returns once a payment is in a Kafka transaction that cannot commit until the topic of its key is created.
func (s *markerSite) holdOpen(key string) {
	s.keys = append(s.keys, key)
	s.awaitDeleted()
	insert(s.t, s.Site, e2e.Row{Kind: key, Key: key}, e2e.Row{Kind: "payment", Key: key})
	s.await("the broker has "+key, func() bool { return s.payments(false)[key] > 0 })
}

func (s *markerSite) rows() (n int) {
	if err := s.DB.QueryRow("SELECT COUNT(*) FROM orders_outbox").Scan(&n); err != nil {
		s.t.Fatal(err)
	}
	return n
}

func (s *markerSite) awaitDeleted() {
	s.await("the relay has deleted all rows", func() bool { return s.rows() == 0 })
}

func (s *markerSite) await(what string, ok func() bool) {
	s.t.Helper()
	if sandbox.Poll(testContext(s.t), func() (bool, error) { return ok(), nil }) != nil {
		s.t.Fatalf("waiting until %s", what)
	}
}

// Kafka 4.3 and 4.4 drop the commit marker of a partition that has no leader. The next abort would remove the row.
//
//tier:slow
func TestRowsCommittedDuringALeaderOutageAreNotLost(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Brokers: 3})
	s := &markerSite{t: t, kafka: k, Site: site(t, e2e.SiteOptions{
		Kafka: k, ExactlyOnce: true, NoTopics: true, TransactionTimeout: 10 * time.Minute,
	})}
	s.createTopic("payment", 3)
	s.start()
	if _, err := s.DB.Exec("GRANT UPDATE, DELETE ON orders_outbox TO " + s.Database()); err != nil {
		t.Fatal(err)
	}
	repaired := 0
	for i := range *leaderOutages {
		if s.outage(i) {
			repaired++
		}
		t.Logf("outage %d is over; %d repaired so far", i+1, repaired)
	}
	s.awaitDeleted()
	status, err := s.relay.Status(testContext(t))
	if err != nil {
		t.Fatal(err)
	}
	stop(t, s.relay)
	got, missing, duplicated := s.payments(true), 0, 0
	for _, key := range s.keys {
		missing += max(1-got[key], 0)
		duplicated += max(got[key]-1, 0)
	}
	t.Logf("%d outages: %d repaired, %d possible losses; of %d rows %d are missing and %d duplicated",
		*leaderOutages, repaired, len(status.PossibleLosses), len(s.keys), missing, duplicated)
	if missing+duplicated+len(status.PossibleLosses) > 0 {
		t.Errorf("consumers see %v; possible losses: %+v", got, status.PossibleLosses)
	}
}

// outage commits a row while its partition has no leader, and then aborts a transaction there. In between, the relay
// keeps running, is killed or is stopped. It reports whether a relay committed again.
func (s *markerSite) outage(i int) (repaired bool) {
	t, key, broker := s.t, fmt.Sprint("committed", i), s.kafka.Broker(3)
	s.holdOpen(key)
	operateBroker(t, broker.Stop)
	s.createTopic(key, 1, 2)
	waitStatus(t, s.relay, "the relay reports the outage, or deletes the hidden row", func(st status.Status) bool {
		return s.rows() == 0 || !st.Ready && strings.Contains(st.Reason, "payment (1 of its partitions)")
	})
	if s.rows() == 0 {
		t.Errorf("the row %s is deleted although consumers cannot see it", key)
	}
	first, before := s.relay, len(s.relay.Log())
	switch i % 5 {
	case 1, 4:
		s.relay.Kill()
	case 2, 3:
		stop(t, s.relay)
	}
	if i%5 == 1 || i%5 == 2 {
		s.start()
		waitStatus(t, s.relay, "the new relay says what it waits for", func(st status.Status) bool {
			return st.Ready || strings.Contains(st.Reason, ".payment, partition 0")
		})
	}
	operateBroker(t, broker.Start)
	if !s.relay.Running() {
		s.start()
	}

	key = fmt.Sprint("aborted", i)
	s.holdOpen(key)
	stop(t, s.relay)
	log := first.Log()[before:]
	if s.relay != first {
		log += s.relay.Log()
	}
	s.createTopic(key, 1, 2)
	s.start()
	return strings.Contains(log, "committing again")
}

func TestAnotherClusterBehindTheBrokersIsAPossibleLoss(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{})
	old, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, s.Topics()...))
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close()
	bootstrap := sandbox.RunProxy(t, old.ListenAddrs()[0])
	r := start(t, s, e2e.RelayOptions{Brokers: []string{bootstrap.Addr()}})
	waitMarked(t, s, r)
	bootstrap.Retarget(sandbox.SharedKafka(t).Addrs()[0])
	old.Close()
	insert(t, s, three...)
	waitRelayed(t, s, r)
	if got, _ := deliveries(t, s); got["a"] != 1 || got["b"] != 1 || got["c"] != 1 {
		t.Errorf("the new cluster has %v", got)
	}
	stop(t, r)
	if losses := checkpointOf(t, r).Losses; len(losses) != 1 || losses[0].Reason != loss.KafkaCluster {
		t.Errorf("the checkpoint has the possible losses %+v", losses)
	}
}
