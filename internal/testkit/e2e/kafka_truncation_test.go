package e2e_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// fixTruncation demands that a truncation is the only problem, and that one fix ends it.
func (s *auditSite) fixTruncation(published string) {
	s.t.Helper()
	if p := onlyProblem(s.t, s.relay, problem.PossibleLoss); p.Reason != string(loss.KafkaTruncated) {
		s.t.Fatalf("the problem is %+v", p)
	}
	expectCommand(s.t, s.relay, 0, published, "fix", "--yes")
	noProblem(s.t, s.relay)
}

// awaitComparedEnds waits for a possible loss, through two of the comparisons that an idle relay makes once a minute.
func (s *auditSite) awaitComparedEnds() {
	s.t.Helper()
	isLoss := func(p problem.Problem) bool { return p.Code == problem.PossibleLoss }
	noticed := sandbox.Within(150*time.Second, func() bool {
		st, err := s.relay.Status(s.t.Context())
		return err == nil && slices.ContainsFunc(st.Problems, isLoss)
	})
	if !noticed {
		s.t.Fatal("the truncation is not noticed")
	}
}

// createFragileTopics puts the site's topics on the brokers 2 and 3, and allows unclean elections.
func (s *auditSite) createFragileTopics() {
	for _, topic := range s.Topics() {
		withKafkaAdmin(s.t, s.kafka, func(admin sarama.ClusterAdmin) error {
			return admin.CreateTopic(topic, &sarama.TopicDetail{
				NumPartitions: -1, ReplicationFactor: -1, ReplicaAssignment: map[int32][]int32{0: {2, 3}},
				ConfigEntries: map[string]*string{
					"min.insync.replicas": new("1"), "unclean.leader.election.enable": new("true"),
				},
			}, false)
		})
		sandbox.Require(s.t, s.kafka.WaitInSync(testContext(s.t), topic))
	}
}

// One election takes the last two records of a busy and a quiet topic from each site, after the audit has read them.
// The test is not parallel, because its three brokers and nine auditing relays would starve the test beside it.
//
//tier:slow
func TestAnUncleanElectionAfterTheAuditTakesOneFix(t *testing.T) {
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Brokers: 3, JVMFlags: e2e.ChaosKafka.JVMFlags})
	purging := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	restart := func(s *auditSite) {
		stop(s.t, s.relay)
		s.run()
	}
	takeOver := func(s *auditSite) {
		standby := start(s.t, s.Site, s.options)
		waitStandby(s.t, standby)
		s.relay.Kill()
		s.relay = standby
		waitActive(s.t, standby)
	}
	restartWithDueRows := func(s *auditSite) {
		s.options.RuleConfig = ", after_publish: {" + deleteSoon + "}"
		s.run()
	}
	cases := map[string]*struct {
		options e2e.SiteOptions
		then    func(*auditSite)
		quiet   bool // no topic gets another record before the repair
		stopped bool // during the election
		site    *auditSite
	}{
		"the same process":              {then: func(*auditSite) {}},
		"a purged binlog":               {then: restart, options: e2e.SiteOptions{MySQL: purging}},
		"a restart":                     {then: restart},
		"a takeover":                    {then: takeOver, options: e2e.SiteOptions{MySQLStore: true}},
		"exactly-once":                  {then: func(*auditSite) {}, options: e2e.SiteOptions{ExactlyOnce: true}},
		"a takeover under exactly-once": {then: takeOver, options: e2e.SiteOptions{ExactlyOnce: true}},

		"all quiet":               {quiet: true, then: func(*auditSite) {}},
		"all quiet, exactly-once": {quiet: true, then: func(*auditSite) {}, options: e2e.SiteOptions{ExactlyOnce: true}},
		"all quiet, rows are due": {quiet: true, stopped: true, then: restartWithDueRows},
	}
	publish := func(busy, quiet []string) {
		for _, c := range cases {
			c.site.add("order", busy...)
			c.site.add("payment", quiet...)
		}
		for _, c := range cases {
			c.site.expectVerified(0)
		}
	}

	for _, c := range cases {
		c.options.Kafka, c.options.NoTopics = k, true
		c.site = newDeletingSite(t, c.options, deleteLate)
		c.site.createFragileTopics()
		if c.options.MySQL == purging { // as on any established server, deleted rows are older than the binlog
			c.site.add("order", "a0")
			c.site.exec("DELETE FROM orders_outbox; DO SLEEP(2); FLUSH BINARY LOGS")
			sandbox.Require(t, purging.PurgeAllBut(t.Context(), 1))
			c.site.options.Args = append(c.site.options.Args, "--set=source.start=snapshot")
		}
		c.site.run()
		c.site.awaitSnapshotEnd()
	}
	publish([]string{"a1"}, []string{"q1"})
	operateBroker(t, k.Broker(3).Stop)
	publish([]string{"a2", "a3"}, []string{"q2", "q3"})
	for _, c := range cases {
		if c.stopped {
			stop(t, c.site.relay)
		}
	}

	sandbox.Require(t, k.Broker(2).Kill())
	operateBroker(t, k.Broker(3).Start)
	for _, c := range cases {
		for _, topic := range c.site.Topics() {
			sandbox.Eventually(t, "broker 3 leads", func() bool {
				leader, err := k.Leader(testContext(t), topic, 0)
				return err == nil && leader == 3
			})
		}
	}
	operateBroker(t, k.Broker(2).Start)

	// Parallel subtests would queue behind all other tests, while these relays and brokers keep running.
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			s := c.site
			s.t = t
			c.then(s)
			kept := "a1,q1,a2,a3,q2,q3"
			if c.quiet {
				s.awaitComparedEnds()
			} else {
				s.add("order", "a4")
				waitRelayed(t, s.Site, s.relay)
				kept += ",a4"
			}
			onlyLoss(t, s.relay, loss.KafkaTruncated)
			s.expect(keptKeys, kept)
			s.fixTruncation("Published 4 rows")
			if c.quiet {
				s.add("order", "a4")
			}

			s.add("payment", "q4") // it must not show the same loss again
			s.expectVerified(0)
			s.options.RuleConfig = ", after_publish: {" + deleteSoon + "}"
			restart(s)
			s.await(keptKeys, "")
			noProblem(t, s.relay)
			stop(t, s.relay) // otherwise the relay would keep auditing until the last case ends

			want := map[string]int{"a1": 1, "a2": 1, "a3": 1, "a4": 1, "q1": 1, "q2": 1, "q3": 1, "q4": 1}
			if got, _ := deliveries(t, s.Site); !maps.Equal(got, want) {
				t.Errorf("Kafka has %v", got)
			}
		})
	}
}

// While rows are being deleted, each new leader makes the relay compare the ends, also of the quiet topic.
//
//tier:slow
func TestAReassignmentIsNoLoss(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Brokers: 3, JVMFlags: e2e.ChaosKafka.JVMFlags})
	s := newDeletingSite(t, e2e.SiteOptions{Kafka: k, NoTopics: true}, deleteSoon)
	s.createFragileTopics()
	s.run()
	s.add("payment", "quiet")

	for _, replicas := range [][]int32{{1}, {2, 3}, {1}, {3, 2}, {2}} {
		s.add("order", "before")
		for _, topic := range s.Topics() {
			withKafkaAdmin(t, k, func(admin sarama.ClusterAdmin) error {
				return admin.AlterPartitionReassignments(topic, [][]int32{replicas})
			})
		}
		for _, topic := range s.Topics() {
			sandbox.Eventually(t, "the leader has moved", func() bool {
				leader, err := k.Leader(testContext(t), topic, 0)
				return err == nil && slices.Contains(replicas, int32(leader))
			})
		}
		s.add("order", "after")
		s.await(keptKeys, "")
	}
	noProblem(t, s.relay)
}

func TestATopicThatFixHasRefilledIsStillWatched(t *testing.T) {
	t.Parallel()
	s := newDeletingSite(t, e2e.SiteOptions{}, deleteLate)
	s.run()
	s.add("order", "a", "b")
	s.expectVerified(2)

	for range 2 {
		stop(t, s.relay)
		s.recreateTopic()
		s.run()
		s.fixTruncation("Published 2 rows")
	}
}

// The audit misses a row minutes before the next survey of the topics is due.
func TestARecreatedTopicThatTheAuditMeetsFirstIsListedOnce(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{}, false)
	s.run()
	s.add("order", "audited")
	s.expectVerified(1)

	s.recreateTopic()
	s.addUnlogged("unaudited") // like one that has gone with the topic, but without a race against the audit
	s.awaitAudit("misses the row", func(a *status.Audit) bool { return a.Missing == 1 })
	s.fixTruncation("Published 2 rows")

	s.add("order", "later")
	s.audited()
	noProblem(t, s.relay)
}

// Poll mode has no position whose save would take the offsets along.
func TestOffsetsAreStoredAtAStopAndSurviveCheckpointSet(t *testing.T) {
	t.Parallel()
	s := newPollSite(t, e2e.SiteOptions{})
	r := start(t, s.Site, e2e.RelayOptions{})
	s.add("order", "a")
	s.awaitAllPublished()
	sandbox.Eventually(t, "the topic is stored", func() bool { return checkpointOf(t, r).TopicIDs != "" })
	s.add("order", "b")
	s.awaitAllPublished()
	stop(t, r)

	executed, err := s.Executed(t.Context())
	sandbox.Require(t, err)
	s.command(r, "checkpoint", "set", executed.String(), "--yes", "--set=source.mode=binlog")
	if got := checkpointOf(t, r).TopicOffsets; !strings.HasSuffix(got, ":0=2") {
		t.Errorf("the checkpoint has the offsets %q", got)
	}
}
