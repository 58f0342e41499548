package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// loginSite returns a site that publishes a new table to a new topic through the listener LOGIN.
func loginSite(t *testing.T, k *sandbox.Kafka, sasl string) *printSite {
	t.Helper()
	m := sandbox.SharedMySQL(t)
	s := &printSite{table: m.NewDatabase(t) + ".o", topic: k.NewTopic(t, 1, nil)}
	mysqlExec(t, m, "CREATE TABLE "+s.table+" "+outboxColumns)
	s.site = newSite(t, fmt.Sprintf(`source: {address: %q, user: relay, password: relay, start: latest}
kafka: {brokers: %q, sasl: {%s}}
tables: [{table: %s, topic: %s}]
`, m.Addr(), k.ListenerAddrs("LOGIN")[0], sasl, s.table, s.topic))
	return s
}

//tier:long
func TestACheckpointMovesWithALoginToKafka(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Listeners: map[string]sandbox.KafkaListener{
		"LOGIN": {Mechanisms: []string{"PLAIN"}, Users: map[string]string{"relay": "relay"}},
	}})
	s := loginSite(t, k, "mechanism: plain, user: relay, password: relay")
	s.prints(0, "run --until-caught-up")
	s.insert("k")
	s.prints(0, "run --until-caught-up")
	const moved = " --set=checkpoint.path=moved.checkpoint"
	s.prints(0, "checkpoint move --from checkpoint.path="+s.checkpoint()+moved)
	s.prints(0, "checkpoint show"+moved, "moved.checkpoint")
}

//tier:slow
func TestTheACLOfAStallCoversTheAudit(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{
		Authorizer: true, Properties: map[string]string{"super.users": "User:ANONYMOUS;User:admin"},
		Listeners: map[string]sandbox.KafkaListener{
			"LOGIN": {Mechanisms: []string{"PLAIN"}, Users: map[string]string{"relay": "relay", "admin": "admin"}},
		},
	})
	s := loginSite(t, k, "mechanism: plain, user: relay, password: relay")
	running := s.start("run", "--set=audit.delay=1s")
	s.awaitPage("/status", `"caught_up": true`)
	s.insert("k")
	var command string
	sandbox.Eventually(t, "the stall's command", func() bool {
		_, body := s.get("/status")
		var status struct{ Reason string }
		_ = json.Unmarshal([]byte(body), &status) // a failed request has no reason
		command = regexp.MustCompile(`kafka-acls\.sh [^;]* --topic [^;\s]+`).FindString(status.Reason)
		return command != ""
	})
	s.prints(0, "config grants --kafka", command+"\n")

	s.write("admin.properties", "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config="+
		`org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="admin";`+"\n")
	paste := exec.CommandContext(t.Context(), "sh", "-c", filepath.Dir(sandbox.KafkaTool(t, "kafka-acls.sh"))+"/"+command)
	paste.Dir = s.dir
	if out, err := paste.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
	s.awaitMetric(running, "outbox_relay_published_total{")
	sandbox.Eventually(t, "the row is audited", func() bool {
		_, body := s.get("/status")
		var status struct {
			Audit struct{ Checked, Missing int }
		}
		return json.Unmarshal([]byte(body), &status) == nil && status.Audit.Checked > 0 && status.Audit.Missing == 0
	})

	sandbox.Require(t, k.Revoke(
		sandbox.ACL{User: "relay", Resource: "topic", Name: s.topic, Operation: sarama.AclOperationRead}))
	s.insert("unread")
	var denied problem.Problem
	var listed []problem.Problem
	sandbox.Eventually(t, "the denied audit advises the same command", func() bool {
		_, body := s.get("/status")
		var status struct{ Problems []problem.Problem }
		_ = json.Unmarshal([]byte(body), &status) // a failed request has no problems
		listed = status.Problems
		return slices.ContainsFunc(status.Problems, func(p problem.Problem) bool {
			denied = p
			return p.Code == problem.AuditFailing && len(p.Steps) > 0 && p.Steps[0].Command == command
		})
	})
	// The rule has one topic, so no step is for all of its topics.
	if len(denied.Steps) != 2 || !strings.HasPrefix(denied.Steps[1].Command, "outbox-relay check --acls") {
		t.Errorf("want the ACL and the search for others, got %+v", denied.Steps)
	}
	if len(listed) != 1 {
		t.Errorf("want one problem, got %+v", listed)
	}
}

// The user has the ACLs that suffice for publishing, and the configuration does not mention audit.enabled.
//
//tier:long
func TestARelayThatMayNotReadKeepsPublishingAndPrintsTheACL(t *testing.T) {
	t.Parallel()
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{
		Authorizer: true, Properties: map[string]string{"super.users": "User:ANONYMOUS"},
		Listeners: map[string]sandbox.KafkaListener{
			"LOGIN": {Mechanisms: []string{"PLAIN"}, Users: map[string]string{"relay": "relay"}},
		},
	})
	s := loginSite(t, k, "mechanism: plain, user: relay, password: relay")
	allow := func(operation sarama.AclOperation) {
		sandbox.Require(t, k.Grant(sandbox.ACL{User: "relay", Resource: "topic", Name: s.topic, Operation: operation}))
	}
	problems := func() ([]problem.Problem, bool) {
		_, body := s.get("/status")
		var status struct{ Problems []problem.Problem }
		err := json.Unmarshal([]byte(body), &status)
		return status.Problems, err == nil
	}
	allow(sarama.AclOperationWrite)
	allow(sarama.AclOperationDescribeConfigs)

	running := s.start("run", "--set=audit.delay=1s")
	s.awaitPage("/status", `"through": "2`)
	s.insert("first")
	var listed []problem.Problem
	sandbox.Eventually(t, "the audit to be denied", func() bool {
		listed, _ = problems()
		return slices.ContainsFunc(listed, func(p problem.Problem) bool { return p.Code == problem.AuditFailing })
	})
	if len(listed) != 1 || !strings.Contains(listed[0].Steps[0].Command, "--operation Read") {
		t.Errorf("want one problem with the ACL, got %+v", listed)
	}

	s.insert("second")
	sandbox.Eventually(t, "both rows to be published", func() bool {
		count := 0
		from := relaytest.ConsumeOptions{Brokers: k.Addrs(), Topics: []string{s.topic}}
		sandbox.Require(t, relaytest.Consume(t.Context(), from, func(relaytest.Message) error { count++; return nil }))
		return count == 2
	})
	s.awaitReadyz(running, 200, "active")

	allow(sarama.AclOperationRead)
	sandbox.Eventually(t, "the problem to be resolved", func() bool {
		listed, ok := problems()
		return ok && len(listed) == 0
	})
}

// Like Amazon MSK, Apache Kafka refuses to renew a login under another principal.
//
//tier:slow
func TestARenewalUnderAnotherPrincipalIsQuietUnderExactlyOnce(t *testing.T) {
	t.Parallel()
	const session = time.Second
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Listeners: map[string]sandbox.KafkaListener{
		"LOGIN": {Mechanisms: []string{"OAUTHBEARER"}, Reauthenticate: session},
	}})
	s := loginSite(t, k, "mechanism: oauthbearer, password_file: token")
	var want []string
	rotate := func() {
		token := sandbox.UnsecuredToken(fmt.Sprint("session", len(want)), time.Now().Add(time.Hour))
		sandbox.Require(t, os.Rename(s.write("next", token), filepath.Join(s.dir, "token")))
	}
	rotate()
	running := s.start("run", "--set=kafka.delivery=exactly-once", "--set=checkpoint.store=kafka")
	s.awaitReadyz(running, 200, "active")
	var got []string
	for began := time.Now(); time.Since(began) < 8*session; {
		want = append(want, fmt.Sprint(len(want)))
		rotate()
		s.insert(want[len(want)-1])
		sandbox.Eventually(t, "the row is committed", func() bool {
			got = nil
			from := relaytest.ConsumeOptions{Brokers: k.Addrs(), Topics: []string{s.topic}, ReadCommitted: true}
			sandbox.Require(t, relaytest.Consume(t.Context(), from, func(m relaytest.Message) error {
				got = append(got, string(m.Key))
				return nil
			}))
			return len(got) >= len(want)
		})
	}
	if !slices.Equal(got, want) {
		t.Errorf("got the keys %q, want %q", got, want)
	}
	if log := running.err.String(); strings.Contains(log, "principals") {
		t.Errorf("the relay warns:\n%s", log)
	}
}
