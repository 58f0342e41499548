package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

const (
	relayPrincipal = "relay/host.sandbox.test"
	saysWrongKey   = "wrong or outdated key"
	saysNoKDC      = "KDC for " + relayPrincipal + " cannot be reached"
)

// kerberosSite is a site with the audit, whose relay reaches Kafka only with Kerberos.
type kerberosSite struct {
	*auditSite
	kdc    *sandbox.KDC
	keytab string
}

func newKerberosSite(t *testing.T, o e2e.SiteOptions, listener sandbox.KafkaListener) *kerberosSite {
	t.Helper()
	kdc, keytab := sandbox.RunKDC(t), filepath.Join(t.TempDir(), "relay.keytab")
	kdc.Admin(t, "addprinc", "-randkey", relayPrincipal)
	kdc.Admin(t, "ktadd", "-k", keytab, relayPrincipal)

	listener.Mechanisms, listener.KDC = []string{"GSSAPI"}, kdc
	o.Kafka = sandbox.RunKafka(t, sandbox.KafkaOptions{
		Authorizer: true, Listeners: map[string]sandbox.KafkaListener{"LOGIN": listener},
	})
	for _, resource := range []string{"topic", "transactional-id"} {
		acl := sandbox.ACL{User: "relay", Resource: resource, Name: "*", Operation: sarama.AclOperationAll}
		sandbox.Require(t, o.Kafka.Grant(acl))
	}

	o.KafkaConfig += fmt.Sprintf(", sasl: {mechanism: gssapi, user: %s, kerberos: {keytab: %q, config: %q}}",
		relayPrincipal, keytab, kdc.Config)
	s := &kerberosSite{auditSite: newAuditSite(t, o, false), kdc: kdc, keytab: keytab}
	s.options.Brokers = o.Kafka.ListenerAddrs("LOGIN")
	return s
}

// changeKey makes the relay's keytab wrong, until replace is called.
func (s *kerberosSite) changeKey() (replace func()) {
	s.kdc.Admin(s.t, "ktadd", "-k", s.keytab+".new", relayPrincipal)
	return func() { sandbox.Require(s.t, os.Rename(s.keytab+".new", s.keytab)) }
}

func (s *kerberosSite) wrongKeys() int { return strings.Count(s.kdc.Log(), "PREAUTH_FAILED") }

func (s *kerberosSite) awaitProblem(words string) {
	s.t.Helper()
	waitStatus(s.t, s.relay, "a problem says "+words, func(st status.Status) bool {
		for _, p := range st.Problems {
			if strings.Contains(p.Line(), words) {
				return true
			}
		}
		return false
	})
}

//tier:long
func TestKerberosPublishesAndCheckNamesWhatIsWrong(t *testing.T) {
	t.Parallel()
	s := newKerberosSite(t, e2e.SiteOptions{KafkaStore: true}, sandbox.KafkaListener{})
	s.run()
	insert(t, s.Site, three...)
	s.expectVerified(3)
	stop(t, s.relay)
	if logins := strings.Count(s.kdc.Log(), "NEEDED_PREAUTH"); logins == 0 || logins > 2 { // one may time out
		t.Errorf("%d logins to the KDC, want one for all connections", logins)
	}
	commandSays(t, s.relay, 0, "", "check")
	commandSays(t, s.relay, 0, "User:relay ", "config", "grants")

	checkFails := func(words string, args ...string) {
		t.Helper()
		// check would wait for the Kafka store until its timeout.
		commandSays(t, s.relay, 1, words, append([]string{"check", "--set=checkpoint.store=file"}, args...)...)
	}
	checkFails("no ticket for other/127.0.0.1", "--set=kafka.sasl.kerberos.service_name=other")

	replaceKeytab := s.changeKey()
	checkFails(saysWrongKey)
	replaceKeytab()

	s.kdc.Stop()
	checkFails(saysNoKDC)

	s.kdc.Start(t, time.Hour)
	checkFails("clocks of this host and of the Kerberos KDC differ")
}

//tier:slow
func TestKerberosOutagesLoseNothing(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]e2e.SiteOptions{"store": {KafkaStore: true}, "exactly-once": {ExactlyOnce: true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const ticketLife, loginLife = 8 * time.Second, 5 * time.Second
			ca := sandbox.NewAuthority(t, "ours")
			certificate := ca.Issue(sandbox.CertificateOptions{Name: "broker"})
			o.KafkaConfig = fmt.Sprintf(", tls: {mode: verify-identity, ca: %q}", ca.CAFile())
			s := newKerberosSite(t, o, sandbox.KafkaListener{Certificate: &certificate, Reauthenticate: loginLife})
			s.kdc.Admin(t, "modprinc", "-maxlife", ticketLife.String(), relayPrincipal)

			// A relay that exited here would try the wrong key again at each restart.
			replaceKeytab := s.changeKey()
			s.relay = start(t, s.Site, s.options)
			s.awaitProblem(saysWrongKey)
			replaceKeytab()
			s.awaitAudit("has begun", func(a *status.Audit) bool { return !a.Since.IsZero() })

			var rows int64
			writeFor := func(d time.Duration) {
				for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
					rows++
					insert(t, s.Site, e2e.Row{Kind: "order", Key: fmt.Sprint(rows)})
				}
			}
			recovers := func(from string) {
				took := sandbox.Stopwatch()
				s.expectVerified(1)
				noProblem(t, s.relay)
				t.Logf("%d rows are published and audited %v after %s", rows, took(), from)
			}

			writeFor(2 * ticketLife)
			recovers("two tickets have expired")

			s.kdc.Stop()
			writeFor(ticketLife + 2*loginLife)
			s.awaitProblem(saysNoKDC)
			s.showScreen()
			s.kdc.Start(t, 0)
			recovers("the KDC's return")

			changed, before := time.Now(), s.wrongKeys()
			replaceKeytab = s.changeKey()
			writeFor(time.Minute)
			s.awaitProblem(saysWrongKey)
			s.showScreen()
			tries, took := s.wrongKeys()-before, time.Since(changed)
			t.Logf("the wrong key was tried %d times in %v", tries, took)
			if tries == 0 || tries > 1+int(took/(30*time.Second)) {
				t.Error("want at most one try in 30 s")
			}
			replaceKeytab()
			recovers("the new keytab")

			commandSays(t, s.relay, 0, "", "verify")
			commandSays(t, s.relay, 0, "", "checkpoint", "show")
			stop(t, s.relay)
			t.Log(judge(t, s.Site, relaytest.Options{}))

			sandbox.Require(t, s.kdc.Pause())
			commandSays(t, s.relay, 1, saysNoKDC, "check")
		})
	}
}
