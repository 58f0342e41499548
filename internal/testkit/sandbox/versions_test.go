//tier:slow

package sandbox_test

import (
	"os/exec"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func TestOlderMySQLVersionsReplicate(t *testing.T) {
	t.Parallel()
	for version, collation := range map[sandbox.Flavor]string{
		sandbox.MariaDB10: "latin1_swedish_ci", sandbox.MariaDB11: "utf8mb4_uca1400_ai_ci",
		sandbox.MySQLNoGTIDs: "utf8mb4_0900_ai_ci", "8.0.19": "utf8mb4_0900_ai_ci", "5.7": "latin1_swedish_ci",
	} {
		t.Run(string(version), func(t *testing.T) {
			t.Parallel()
			o := version.Options()
			primary, replica := sandbox.RunMySQL(t, o), sandbox.RunMySQL(t, o)
			db := primary.DB(t, primary.NewDatabase(t))
			if got := value(t, db, "SELECT @@version"); !strings.HasPrefix(got, strings.TrimPrefix(o.Version, "mariadb-")) {
				t.Errorf("the server is %s", got)
			}
			if got := value(t, db, "SELECT @@collation_server"); got != collation {
				t.Errorf("the default collation is %s, want %s", got, collation)
			}
			sandbox.Require(t, replica.Follow(t.Context(), primary))
			sandbox.Require(t, replica.CatchUp(t.Context(), primary))
			sandbox.Require(t, replica.Promote(t.Context()))
		})
	}
}

func TestGroupReplicatesFromANewPrimary(t *testing.T) {
	t.Parallel()
	g := sandbox.RunGroup(t, 2, sandbox.MySQLOptions{})
	old, next := g.Members[0], g.Members[1]
	sandbox.Require(t, g.SetPrimary(t.Context(), next))
	executed := value(t, next.DB(t, next.NewDatabase(t)), "SELECT @@global.gtid_executed")
	if !strings.HasPrefix(executed, sandbox.GroupName) {
		t.Errorf("the executed set %q does not have the group's name", executed)
	}
	sandbox.Require(t, old.WaitExecuted(t.Context(), executed))
}

func TestOlderKafkaVersionsServeTheTools(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"3.9", "2.8"} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			k := sandbox.RunKafka(t, sandbox.KafkaOptions{Version: version, Authorizer: true})
			topic := k.NewTopic(t, 2, nil)
			wantOutput(t, topic, sandbox.KafkaTool(t, "kafka-topics.sh"), "--bootstrap-server", k.Addrs()[0], "--list")
		})
	}
}

func TestMySQLToolsReachTheirServer(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	wantOutput(t, "4711", m.Tool(t, "mysql"), "-e",
		"CREATE DATABASE d; CREATE TABLE d.t (id INT PRIMARY KEY); INSERT INTO d.t VALUES (4711); TABLE d.t")
	wantOutput(t, "VALUES (4711)", m.Tool(t, "mysqldump"), "d")
	wantOutput(t, " d.t\n", m.Tool(t, "pt-table-checksum"), "--databases=d")
}

func wantOutput(t *testing.T, want, program string, args ...string) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput()
	if err != nil || !strings.Contains(string(out), want) || strings.Contains(string(out), "Exception") {
		t.Errorf("%s: %v, want %q in:\n%s", program, err, want, out)
	}
}
