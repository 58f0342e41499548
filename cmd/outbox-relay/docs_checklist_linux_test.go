//tier:slow

package main

import (
	"regexp"
	"strings"
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/testkit/sandbox"
)

// platform has the servers of a team, and what the checklist must ask them to change.
type platform struct {
	mysql *sandbox.MySQLProfile // nil for MySQL's own defaults
	msk   bool

	initNames  []string // the settings at which init stops
	parameters []string // that change them
	checkNames string   // the setting at which check then stops
}

// Only the hosts, the ports and the administrator's name are replaced. "make test-systemd" runs the page's last block.
func TestTheChecklistRunsAsPrinted(t *testing.T) {
	t.Parallel()
	const gtids, consistent = "--gtid-mode=ON", "--enforce-gtid-consistency=ON"
	for name, p := range map[string]platform{
		"own servers": {},
		"RDS and MSK": {
			mysql: &sandbox.RDS, msk: true, initNames: []string{"binlog_format=MIXED", "gtid_mode=OFF_PERMISSIVE"},
			parameters: []string{"--binlog-format=ROW", gtids, consistent}, checkNames: "binlog retention hours",
		},
		"Aurora and MSK": {
			mysql: &sandbox.Aurora, msk: true, initNames: []string{"log_bin=OFF", "gtid_mode=OFF_PERMISSIVE"},
			parameters: []string{"--log-bin=binlog", gtids, consistent}, checkNames: "binlog retention hours",
		},
		"Azure": {
			mysql: &sandbox.Azure, initNames: []string{"gtid_mode=OFF", "binlog_row_image=MINIMAL"},
			parameters: []string{"--binlog-row-image=FULL", gtids, consistent},
		},
		"Cloud SQL": {mysql: &sandbox.CloudSQL, checkNames: "binlog_expire_logs_seconds=259200"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startChecklist(t, p)
			c.configure()
			c.grantAndCheck()
			c.rehearse()
			c.sendEvent()
		})
	}
}

// checklistRun follows the page, block by block.
type checklistRun struct {
	*operator
	platform

	others   *bystander
	admin    string // of MySQL
	second   string // the HTTP address of the standby
	page     string
	blocks   []string // that are left
	commands int      // that were run
}

func startChecklist(t *testing.T, p platform) *checklistRun {
	t.Helper()
	c := &checklistRun{platform: p, admin: "root", second: sandbox.ReserveAddr(t)}
	ca := sandbox.NewAuthority(t, "ours")
	server := ca.Issue(sandbox.CertificateOptions{Name: "server"})

	var m *sandbox.MySQL
	if p.mysql == nil {
		m = sandbox.RunMySQL(t, sandbox.MySQLOptions{Certificate: &server, ClientCA: ca.CAFile()})
	} else {
		m, c.admin = p.mysql.Run(t, &server), sandbox.Administrator
	}
	mysqlExec(t, m, "DROP USER relay@'%'", "CREATE DATABASE shop")

	k := runSharedCluster(t, p.msk, sandbox.KafkaOptions{Brokers: 3, Listeners: map[string]sandbox.KafkaListener{
		"LOGIN": {Certificate: &server, Mechanisms: []string{"SCRAM-SHA-512"}}, "TEAMS": teamsListener,
	}})
	sandbox.Require(t, k.SetUser(t.Context(), "admin", "admin"))
	c.others = startBystander(t, k, p.msk)

	c.operator = newOperator(t, m, k)
	c.write("mysql-ca.pem", fileText(t, ca.CAFile()))
	c.write("kafka-ca.pem", fileText(t, ca.CAFile()))
	c.write("admin.properties", `security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-512
ssl.truststore.type=PEM
ssl.truststore.location=kafka-ca.pem
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password="admin";
`)
	ours := strings.NewReplacer("db1:3306", m.Addr(), "db1", "127.0.0.1", "k1:9094", k.ListenerAddrs("LOGIN")[0],
		":9734", c.second, "/etc/outbox-relay", c.dir, "-u root", "-u "+c.admin)
	c.page = ours.Replace(readPage(t, "docs/run/checklist.md"))
	c.blocks = codeBlocks(c.page, "sh")
	return c
}

// runSharedCluster starts brokers that have an authorizer, with the defaults of MSK or of Apache Kafka.
func runSharedCluster(t *testing.T, msk bool, o sandbox.KafkaOptions) *sandbox.Kafka {
	t.Helper()
	if msk {
		return sandbox.RunKafka(t, sandbox.MSK(o))
	}
	o.Authorizer, o.Properties = true, map[string]string{"super.users": "User:ANONYMOUS;User:admin"}
	return sandbox.RunKafka(t, o)
}

// continuation matches what belongs to the command on the line before.
var continuation = regexp.MustCompile(`(?s)\\\n|<<SQL\n.*?\nSQL|; do\n`)

// next runs the next block, which must succeed and leave the other team alone.
func (c *checklistRun) next() string {
	c.t.Helper()
	block := c.blocks[0]
	c.blocks = c.blocks[1:]
	c.commands += strings.Count(continuation.ReplaceAllString(block, ""), "\n") + strings.Count(block, "&&")

	out := c.run(block)
	sandbox.Require(c.t, c.k.Settle(c.t.Context()))
	c.others.wantUnharmed()
	return out
}

// stopsAt runs the next block, which must fail and name the settings.
func (c *checklistRun) stopsAt(settings ...string) string {
	c.t.Helper()
	out, code := c.try(c.blocks[0])
	if code != 1 {
		c.t.Fatalf("exit code %d, want a stop at %q", code, settings)
	}
	holds(c.t, out, settings)
	return out
}

func (c *checklistRun) setParameters(args ...string) {
	c.t.Helper()
	c.m.AddArgs(args...)
	sandbox.Require(c.t, c.m.Restart(c.t.Context()))
}

func (c *checklistRun) configure() {
	t := c.t
	c.next()
	c.insert("shop")
	if len(c.initNames) > 0 {
		wantCount(t, c.stopsAt(c.initNames...), "not ready", len(c.initNames))
		c.setParameters(c.parameters...)
	}

	wantCount(t, c.next(), "warning", 0)
	got := config.Print(loadText(t, fileText(t, c.dir+"/outbox-relay.yaml")))
	want := config.Print(loadText(t, codeBlocks(c.page, "yaml")[0], "http.address="+c.http))
	if string(got) != string(want) {
		t.Errorf("init prints\n%s\nand the page shows\n%s", got, want)
	}
}

var (
	printedSQL       = regexp.MustCompile(`(?m)^ +(GRANT|CALL) .*`)
	printedParameter = regexp.MustCompile(`SET PERSIST (\w+) = (\w+);`)
)

func (c *checklistRun) grantAndCheck() {
	c.next()
	if c.checkNames != "" {
		// Without a host name of RDS, the grant that shows its retention comes from check.
		if out, code := c.try(c.blocks[0]); code == 0 {
			c.follow(out)
		}
		c.follow(c.stopsAt(c.checkNames))
	}

	wantCount(c.t, c.next(), "For production", 0)
	c.wantShortCheck()
}

// follow applies the advice of check about MySQL, as far as its administrator can.
func (c *checklistRun) follow(advice string) {
	for _, statement := range printedSQL.FindAllString(advice, -1) {
		c.run("mysql -u " + c.admin + " <<'SQL'\n" + statement + "\nSQL")
	}
	if set := printedParameter.FindStringSubmatch(advice); set != nil {
		c.setParameters("--" + set[1] + "=" + set[2])
	}
}

func (c *checklistRun) rehearse() {
	c.next()
	c.awaitRole(c.http, "active")
	c.wantEachRowOnce(0) // a row that is written as a snapshot begins may be repeated
	c.insert("shop")
	c.next()
	c.awaitRole(c.second, "standby")
	c.insert("shop")
	c.next()
	c.insert("shop")
	c.awaitRole(c.second, "active")
	holds(c.t, c.next(), []string{"No problems"})

	c.t.Logf("%d commands", c.commands)
	if c.commands > 13 {
		c.t.Error("the way to a failover is too long")
	}
}

func (c *checklistRun) sendEvent() {
	send, trace := c.blocks[0], c.blocks[1]
	c.next()
	sandbox.Eventually(c.t, "the event", func() bool {
		_, code := c.try(trace)
		return code == 0
	})
	holds(c.t, c.next(), []string{"status  delivered", "outbox.event.rehearsal"})
	c.wantEachRowOnce(0) // the production topic has no made-up event
	holds(c.t, c.run("outbox-relay verify"), []string{"duplicate records: 0"})

	c.run(strings.Replace(send, "'rehearsal'", "'misspelled'", 1))
	if _, code := c.try(trace); code != 1 {
		c.t.Errorf("for an event without a topic, the last test exits %d", code)
	}

	c.next()
	if len(c.blocks) != 1 {
		c.t.Errorf("these blocks were not run: %q", c.blocks)
	}
}
