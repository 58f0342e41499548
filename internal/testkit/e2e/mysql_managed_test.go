//tier:long

package e2e_test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// expectCheck runs check without a relay.
func (s *auditSite) expectCheck(code int, want string, args ...string) {
	s.t.Helper()
	out, err := s.Command(testContext(s.t), append([]string{"check", "--json"}, args...)...)
	if err != nil || out.Code != code || !strings.Contains(out.Stdout, want) {
		s.t.Fatalf("got %+v, %v; want exit code %d and %q", out, err, code, want)
	}
}

func TestALocksHolderIsShownWithoutPerformanceSchema(t *testing.T) {
	t.Parallel()
	s := newLockSite(t, sandbox.MySQLOptions{Args: []string{"--performance-schema=OFF"}}, e2e.SiteOptions{}, true)

	// With autocommit off, the holder has a transaction, and so comes before the idle sessions.
	holder, _ := s.holdLock("SET autocommit = 0", "LOCK TABLES plain_1 WRITE")
	s.awaitLock(holder, 0)
}

func TestTheAdviceForALongRetentionWorksOnRDS(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Args: []string{"--basedir=/rdsdbbin/mysql/"}})
	week, _ := newPlainSite(t, e2e.SiteOptions{MySQL: m}, false, serialKey,
		idHeader+", after_publish: {action: delete, retention: 7d}")
	week.exec("CREATE TABLE mysql.rds_configuration (name VARCHAR(99) PRIMARY KEY, value VARCHAR(99)); " +
		"INSERT INTO mysql.rds_configuration VALUES ('binlog retention hours', 168)")

	const grant = "GRANT SELECT ON mysql.rds_configuration TO <user>"
	week.exec(grant)
	week.expectCheck(1, "shorten after_publish.retention to 84h")

	advised, _ := newPlainSite(t, e2e.SiteOptions{MySQL: m}, false, serialKey,
		idHeader+", after_publish: {action: delete, retention: 84h}")
	advised.exec(grant)
	advised.expectCheck(0, "binlog retention")
}

func TestCheckFailsIfACleanupWaitsForAnAuditThatCannotRead(t *testing.T) {
	t.Parallel()
	s, topic := newPlainSite(t, e2e.SiteOptions{}, false, serialKey,
		idHeader+", after_publish: {action: delete, retention: 1h}")

	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.ListOffsets.Int16(), -1)
	fake, err := kfake.NewCluster(kfake.SeedTopics(1, append(s.Topics(), topic)...), kfake.MaxVersions(versions))
	sandbox.Require(t, err)
	defer fake.Close()

	brokers := "--set=kafka.brokers=" + fake.ListenAddrs()[0]
	s.expectCheck(1, "waits for the audit", brokers)
	s.expectCheck(0, topic, brokers, "--set=audit.enabled=false")
}
