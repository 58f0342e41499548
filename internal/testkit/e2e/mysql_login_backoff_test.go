//tier:long

package e2e_test

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

var (
	wrongCAFor      = flag.Duration("wrong-ca", 5*time.Second, "how long the relays face a certificate of another CA")
	passwordLateFor = flag.Duration("password-late", 5*time.Second, "the time between a password's two changes")
)

// promptRecovery is how soon a relay must publish once it has a reason to retry. The shortest backoff is longer.
const promptRecovery = 10 * time.Second

// loginSite has the production configuration, with a MySQL server of its own so that failed logins can be counted.
type loginSite struct {
	*auditSite

	mysql                *sandbox.MySQL
	proxy                *sandbox.Proxy // the relays' address of MySQL
	ca                   *sandbox.Authority
	caFile, passwordFile string
	relays               []*e2e.Relay
}

// runLoginSite starts an active relay, and a standby if relays is 2.
func runLoginSite(t *testing.T, relays int, polls bool) *loginSite {
	t.Helper()
	dir := t.TempDir()
	s := &loginSite{
		ca:     sandbox.NewAuthority(t, "old"),
		caFile: filepath.Join(dir, "ca.pem"), passwordFile: filepath.Join(dir, "password"),
	}
	s.mysql = sandbox.RunMySQL(t, sandbox.MySQLOptions{Certificate: new(s.certificate(s.ca))})
	s.proxy = sandbox.RunProxy(t, s.mysql.Addr())
	s.auditSite = newAuditSite(t, e2e.SiteOptions{MySQL: s.mysql, Source: s.proxy.Addr(), MySQLStore: true}, polls)
	s.trust(s.ca)
	s.writePassword("relay")

	if !polls {
		s.options.RuleConfig = ", after_publish: {action: delete, retention: 24h}"
	}
	s.options.Args = []string{
		"--set=source.password=", "--set=source.password_file=" + s.passwordFile,
		"--set=source.tls.mode=verify-identity", "--set=source.tls.ca=" + s.caFile,
	}
	s.run()
	s.relays = []*e2e.Relay{s.relay}
	if relays == 2 {
		s.relays = append(s.relays, start(t, s.Site, s.options))
		waitStandby(t, s.relays[1])
	}
	s.publishes("first")
	return s
}

func (*loginSite) certificate(ca *sandbox.Authority) sandbox.Certificate {
	return ca.Issue(sandbox.CertificateOptions{Name: "mysql"})
}

func (s *loginSite) serve(ca *sandbox.Authority) {
	s.t.Helper()
	c := s.certificate(ca)
	s.exec(fmt.Sprintf("SET GLOBAL ssl_cert = '%s', GLOBAL ssl_key = '%s', GLOBAL ssl_ca = '%s'; "+
		"ALTER INSTANCE RELOAD TLS", c.CertFile, c.KeyFile, ca.CAFile()))
}

func (s *loginSite) trust(ca *sandbox.Authority) {
	s.t.Helper()
	pem, err := os.ReadFile(ca.CAFile())
	sandbox.Require(s.t, err)
	s.replace(s.caFile, pem)
}

func (s *loginSite) writePassword(password string) { s.replace(s.passwordFile, []byte(password)) }

func (s *loginSite) replace(path string, content []byte) {
	s.t.Helper()
	sandbox.Require(s.t, os.WriteFile(path+".new", content, 0o600))
	sandbox.Require(s.t, os.Rename(path+".new", path))
}

// failedLogins returns the server's count. MySQL never blocks 127.0.0.1, but it counts what would block another host.
func (s *loginSite) failedLogins() (n int) {
	s.t.Helper()
	row := s.DB.QueryRowContext(testContext(s.t), "SHOW GLOBAL STATUS LIKE 'Aborted_connects'")
	sandbox.Require(s.t, row.Scan(new(string), &n))
	return n
}

// publishes inserts a row, and returns how long it takes until one of the relays has published it.
func (s *loginSite) publishes(key string) time.Duration {
	s.t.Helper()
	took, inserted := sandbox.Stopwatch(), time.Now()
	s.add("order", key)
	sandbox.Eventually(s.t, "row "+key+" is published", func() bool {
		return slices.ContainsFunc(s.relays, func(r *e2e.Relay) bool {
			st, err := r.Status(s.t.Context())
			return err == nil && st.LastAckedAt.After(inserted)
		})
	})
	return took()
}

func (s *loginSite) publishesWithin(limit time.Duration, after string) {
	s.t.Helper()
	took := s.publishes(after)
	s.t.Logf("published %v after %s", took, after)
	if took > limit {
		s.t.Errorf("want at most %v", limit)
	}
}

// reports waits until the active relay lists one problem, and that problem has all the words.
func (s *loginSite) reports(words ...string) (p problem.Problem) {
	s.t.Helper()
	waitStatus(s.t, s.relay, fmt.Sprintf("its only problem has %q", words), func(st status.Status) bool {
		if len(st.Problems) != 1 {
			return false
		}
		p = st.Problems[0]
		return !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(p.Line(), w) })
	})
	expectPlainText(s.t, p)
	return p
}

// faceAnotherCA gives the server a certificate that the relays do not trust, and checks how often they try it.
func (s *loginSite) faceAnotherCA() *sandbox.Authority {
	s.t.Helper()
	other, before := sandbox.NewAuthority(s.t, "new"), s.failedLogins()
	s.serve(other)
	s.proxy.Cut()
	s.reports("not trusted", "source.tls.ca")
	time.Sleep(*wrongCAFor)

	failed := s.failedLogins() - before
	s.t.Logf("%d failed handshakes in %v", failed, *wrongCAFor)
	if failed > 20 {
		s.t.Errorf("want at most 20; MySQL blocks a host after 100")
	}
	return other
}

func TestAWrongCADoesNotGetTheHostBlocked(t *testing.T) {
	t.Parallel()
	s := runLoginSite(t, 2, false)
	s.trust(s.faceAnotherCA())
	s.publishesWithin(promptRecovery, "the CA file was corrected")
}

//tier:slow
func TestAWrongCAEndsWhenTheServerIsCorrected(t *testing.T) {
	t.Parallel()
	s := runLoginSite(t, 2, false)
	s.faceAnotherCA()
	s.serve(s.ca)
	s.publishesWithin(5*time.Minute, "the certificate of the server was renewed")
}

// latePassword changes the password on the server, ends all sessions, and returns the failed logins until the file
// has the new password too.
func (s *loginSite) latePassword() int {
	s.t.Helper()
	before := s.failedLogins()
	s.exec("ALTER USER <user> IDENTIFIED BY 'rotated' FAILED_LOGIN_ATTEMPTS 5 PASSWORD_LOCK_TIME 1")
	s.proxy.Cut()
	s.reports("source.password_file")
	time.Sleep(*passwordLateFor)

	failed := s.failedLogins() - before
	s.t.Logf("%d relays failed %d logins in %v", len(s.relays), failed, *passwordLateFor)
	s.writePassword("rotated")
	return failed
}

func TestALatePasswordFileDoesNotLockTheAccount(t *testing.T) {
	t.Parallel()
	s := runLoginSite(t, 1, false)
	if failed := s.latePassword(); failed >= 5 {
		t.Fatal("MySQL has locked the account")
	}
	s.publishesWithin(promptRecovery, "the password file was corrected")

	// The file changes first. A reload spares the wait for the next login.
	noProblem(t, s.relay)
	s.writePassword("early")
	s.proxy.Cut()
	s.reports("source.password_file")
	s.exec("ALTER USER <user> IDENTIFIED BY 'early'")
	s.relay.Signal(syscall.SIGHUP)
	s.publishesWithin(promptRecovery, "SIGHUP")

	// Other clients use up the attempts that are left.
	noProblem(t, s.relay)
	s.exec("ALTER USER <user> IDENTIFIED BY 'last' FAILED_LOGIN_ATTEMPTS 3")
	s.proxy.Cut()
	s.reports("source.password_file")
	for range 3 {
		commandSays(t, s.relay, 1, "refuses user", append([]string{"check"}, s.options.Args...)...)
	}
	s.relay.Signal(syscall.SIGHUP)
	s.reports("FAILED_LOGIN_ATTEMPTS", "Access denied", "source.password_file", "ACCOUNT UNLOCK")
}

// Each relay of a pair has its own backoff, so a pair can lock the account if its sessions break at an unlucky moment.
//
//tier:slow
func TestALatePasswordFileOfAPair(t *testing.T) {
	t.Parallel()
	s := runLoginSite(t, 2, false)
	if failed := s.latePassword(); failed > 8 {
		t.Error("want at most 4 for each relay")
	}
	s.exec("ALTER USER <user> ACCOUNT UNLOCK")
	s.publishes("rotated")

	s.writePassword("early")
	s.proxy.Cut()
	time.Sleep(*passwordLateFor)
	s.exec("ALTER USER <user> IDENTIFIED BY 'early' ACCOUNT UNLOCK")
	s.publishesWithin(5*time.Minute, "the server got the password that the file already had")
}

func TestARefusedLoginIsOneProblemAndHidesNoFailover(t *testing.T) {
	t.Parallel()
	s := runLoginSite(t, 1, false)
	replica := sandbox.RunMySQL(t, sandbox.MySQLOptions{Certificate: new(s.certificate(s.ca))})
	sandbox.Require(t, replica.Follow(testContext(t), s.mysql))

	s.serve(sandbox.NewAuthority(t, "new"))
	s.publishes("on the open connections")
	p := onlyProblem(t, s.relay, problem.SourceWarning, "the audit is waiting")
	if p.Blocks || !strings.Contains(p.Steps.Line(), "source.tls.ca") {
		t.Errorf("the problem is %+v", p)
	}
	s.showScreen()
	s.publishes("during the backoff")

	sandbox.Require(t, replica.CatchUp(testContext(t), s.mysql))
	sandbox.Require(t, s.mysql.Kill())
	sandbox.Require(t, replica.Promote(testContext(t)))
	sandbox.Require(t, s.Move(replica))
	s.proxy.Retarget(replica.Addr())
	s.publishesWithin(promptRecovery, "the failover")
}

//tier:slow
func TestARefusedLoginIsOneProblemInEachMode(t *testing.T) {
	t.Parallel()
	for name, polls := range map[string]bool{"binlog": false, "poll": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := runLoginSite(t, 1, polls)
			s.exec("ALTER USER <user> IDENTIFIED BY 'rotated'")
			s.publishes("on the open connections")
			waitStatus(t, s.relay, "both the audit and the source have noticed", func(st status.Status) bool {
				if len(st.Problems) > 1 {
					t.Fatalf("the problems are %+v", st.Problems)
				}
				return len(st.Warnings) > 1
			})
			s.reports("source.password_file")
			s.showScreen()

			s.writePassword("rotated")
			noProblem(t, s.relay)
		})
	}
}

func TestAStartWaitsForTheNameOfMySQL(t *testing.T) {
	t.Parallel()
	const missing = "db..invalid:3306" // Go rejects this name without asking a DNS server
	s := site(t, e2e.SiteOptions{MySQLStore: true})
	r := start(t, s, e2e.RelayOptions{Source: missing})
	if p := onlyProblem(t, r, problem.MySQLUnavailable); !strings.Contains(p.What, "cannot be found") || !p.Blocks {
		t.Errorf("the problem is %+v", p)
	}

	commandSays(t, r, 1, "cannot be found", "check")
	stop(t, r)
}
