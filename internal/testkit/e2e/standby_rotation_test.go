//tier:long

package e2e_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// A secret is rotated, but the new one reaches only the host of the active relay.
func TestAStaleSecretKeepsAStandbyFromPublishingNothing(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Listeners: map[string]sandbox.KafkaListener{
		"LOGIN": {Mechanisms: []string{"SCRAM-SHA-512"}},
	}})
	for name, c := range map[string]struct {
		site   e2e.SiteOptions
		secret string
	}{
		"Kafka":                 {e2e.SiteOptions{MySQLStore: true}, "kafka.sasl"},
		"Kafka, with its store": {e2e.SiteOptions{KafkaStore: true}, "kafka.sasl"},
		"MySQL":                 {e2e.SiteOptions{KafkaStore: true}, "source"},
		"MySQL, with its store": {e2e.SiteOptions{MySQLStore: true}, "source"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c.site.Kafka = k
			s := site(t, c.site)
			sandbox.Require(t, k.SetUser(t.Context(), s.Name, "relay"))
			host := func() (e2e.RelayOptions, string) {
				file := filepath.Join(t.TempDir(), "password")
				sandbox.Require(t, os.WriteFile(file, []byte("relay"), 0o600))
				return e2e.RelayOptions{Brokers: k.ListenerAddrs("LOGIN"), Args: []string{
					"--set=kafka.sasl.mechanism=scram-sha-512", "--set=kafka.sasl.user=" + s.Name,
					"--set=kafka.sasl.password=relay", "--set=" + c.secret + ".password=",
					"--set=" + c.secret + ".password_file=" + file,
				}}, file
			}
			goodHost, file := host()
			staleHost, _ := host()
			good := start(t, s, goodHost)
			waitMarked(t, s, good)
			stale := start(t, s, staleHost)
			waitStandby(t, stale)

			sandbox.Require(t, os.WriteFile(file, []byte("rotated"), 0o600))
			if c.secret == "source" {
				migrate(t, s, "ALTER USER '"+s.Database()+"'@'%' IDENTIFIED BY 'rotated'")
			} else {
				sandbox.Require(t, k.SetUser(t.Context(), s.Name, "rotated"))
			}
			rotated := sandbox.Stopwatch()
			var st status.Status
			waitStatus(t, stale, "it is not ready", func(now status.Status) bool {
				st = now
				return !st.Ready && len(st.Problems) > 0
			})
			noticed := rotated()
			expectPlainText(t, st.Problems[0])
			expectWords(t, st.Problems[0], c.secret+".password_file")

			stop(t, good)
			insert(t, s, three...)
			time.Sleep(3 * time.Second) // for the stale instance to take the lease, if it can
			returned := sandbox.Stopwatch()
			good = start(t, s, goodHost)
			waitStatus(t, good, "it publishes", func(st status.Status) bool { return !st.LastAckedAt.IsZero() })
			resumed := returned()
			t.Logf("the stale instance was ready for %v, and the good one published %v after its return", noticed, resumed)
			if noticed > time.Minute || resumed > 30*time.Second {
				t.Error("want at most 1m and 30s")
			}
			if st, err := stale.Status(testContext(t)); st.Ready || err != nil {
				t.Errorf("the stale instance says %+v, %v", st, err)
			}
			stale.Kill()
			stop(t, good)
			judge(t, s, relaytest.Options{})
		})
	}
}

func TestARevokedACLIsOneProblem(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Authorizer: true, Listeners: map[string]sandbox.KafkaListener{
		"LOGIN": {Mechanisms: []string{"PLAIN"}, Users: map[string]string{"relay": "relay"}},
	}})
	const login = ", sasl: {mechanism: plain, user: relay, password: relay}"
	s := newAuditSite(t, e2e.SiteOptions{Kafka: k, KafkaConfig: login}, false)
	acl := sandbox.ACL{User: "relay", Resource: "topic", Name: s.Name, Prefixed: true, Operation: sarama.AclOperationAll}
	sandbox.Require(t, k.Grant(acl))
	s.options.Brokers = k.ListenerAddrs("LOGIN")

	// No group was used yet, so this broker is not the coordinator.
	describe := sandbox.ACL{User: "relay", Resource: "group", Name: "*", Operation: sarama.AclOperationDescribe}
	sandbox.Require(t, k.Grant(describe))
	s.run()
	commandSays(t, s.relay, 1, "lacks Read", "check",
		"--set=poison.policy=dead_letter", "--set=poison.topic="+s.Name+".dead")

	s.add("order", "first")
	s.expectVerified(1)
	sandbox.Require(t, k.Revoke(acl))
	s.add("payment", "waits")
	s.add("refund", "waits")
	waitWaiting(t, s.Site, s.relay, "payment", 1)
	waitWaiting(t, s.Site, s.relay, "refund", 1)
	p := onlyProblem(t, s.relay, problem.TopicStalled, "2 rows are waiting")
	expectWords(t, p, "is not writable", ".payment", ".refund")
	s.showScreen()
	if p.Rows.Count != 2 || strings.Contains(strings.Join(p.Effects, " "), "still being published") {
		t.Errorf("the problem is %+v", p)
	}
	sandbox.Require(t, k.Grant(acl))
	sandbox.Require(t, s.CreateTopic(t.Context(), s.Name+".refund"))
	noProblem(t, s.relay)
}

var createsTopics = e2e.SiteOptions{KafkaConfig: ", create_topics: {enabled: true, replication_factor: 1}"}

func TestATopicNameThatCollidesIsSentToItsRule(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, createsTopics, false)
	s.run()
	s.add("sales.order", "first")
	s.expectVerified(1)
	s.add("sales_order", "waits")
	p := onlyProblem(t, s.relay, problem.TopicStalled)
	expectWords(t, p, "another topic in their rule")
	if strings.Contains(p.Line(), "create_topics") || strings.Contains(p.Line(), "--create") {
		t.Errorf("a step cannot work: %s", p.Line())
	}
}
