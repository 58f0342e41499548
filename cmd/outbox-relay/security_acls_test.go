package main

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func TestGrantsFitTheLogin(t *testing.T) {
	t.Parallel()
	own := sandbox.NewAuthority(t, "ours").Issue(sandbox.CertificateOptions{Name: "relay, one"})
	const tls, password = "tls: {mode: required}", "password: p"
	for name, c := range map[string]struct {
		source, kafka string
		want          []string
	}{
		"SASL": {password, "brokers: k:9094, " + tls + ", sasl: {mechanism: plain, user: u, password: p}", []string{
			"ALTER USER 'relay'@'%' REQUIRE SSL;", "ON `outbox_relay`.*", "XA_RECOVER_ADMIN",
			"Read for the audit", "--command-config admin.properties --add --allow-principal User:u --operation Write",
			"# optional: for trace", "--operation Describe --group '*'",
		}},
		"certificate": {password,
			fmt.Sprintf("brokers: k:9094, tls: {mode: required, cert: %q, key: %q}", own.CertFile, own.KeyFile),
			[]string{`'User:CN=relay\, one'`}},
		"IAM": {"auth: aws-iam",
			"brokers: b.kafka.eu-west-1.amazonaws.com:9098, " + tls + ", sasl: {mechanism: aws-msk-iam}", []string{
				"rds-db:connect", "AWSAuthenticationPlugin AS 'RDS' REQUIRE SSL", "kafka-cluster:WriteDataIdempotently",
				"kafka-cluster:ReadData", "arn:aws:kafka:eu-west-1:<account-id>:topic/<cluster-name>/*/outbox.event.*",
				`["kafka-cluster:DescribeGroup"]`,
			}},
		"Confluent Cloud": {password,
			"brokers: p.aws.confluent.cloud:9092, " + tls + ", sasl: {mechanism: plain, user: KEY, password: p}",
			[]string{"<service-account-id> --operations write,describe-configs,read --topic outbox.event. --prefix"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, fmt.Sprintf("source: {address: db:3306, user: relay, %s, %s}\nkafka: {%s}\n"+
				"tables: [{table: app.o}]\n", tls, c.source, c.kafka))
			grants := s.start("config", "grants", "--set", "checkpoint.store=mysql")
			grants.wait()
			holds(t, grants.out.String()+grants.err.String(), c.want)
		})
	}
}

func TestPipedGrantsWarnAndLeaveConsumerGroupsAlone(t *testing.T) {
	t.Parallel()
	s := newSite(t, "source: {address: db, user: relay}\nkafka: {brokers: k}\ntables: [{table: app.o}]\n")
	for flag, warnings := range map[string]int{"--kafka": 1, "--mysql": 0, "--json": 0} {
		grants := s.start("config", "grants", flag)
		grants.wait()
		wantCount(t, grants.err.String(), "allow.everyone.if.no.acl.found", warnings)
	}

	commands := regexp.MustCompile(`(?m)^#.*\n`).ReplaceAllString(s.exits(0, "config", "grants", "--kafka"), "")
	wantCount(t, commands, "--topic outbox.event. ", 1)
	wantCount(t, commands, "--operation Read", 1)
	wantCount(t, commands, "--group", 0)
	wantCount(t, s.exits(0, "config", "grants", "--json"), "--group", 1)
}

// advice runs check, and returns whether it passes and the first command of each item that grants something.
func (s *site) advice(args ...string) (ok bool, commands []string) {
	s.t.Helper()
	c := s.start(append([]string{"check", "--json"}, args...)...)
	c.wait()
	var report checkReport
	sandbox.Require(s.t, json.Unmarshal([]byte(c.out.String()), &report))
	grants := regexp.MustCompile(`^(GRANT|REVOKE|kafka-acls\.sh) `)
	for _, item := range report.Items {
		for _, command := range item.Commands {
			if grants.MatchString(command) && !slices.Contains(commands, command) {
				commands = append(commands, command)
			}
		}
	}
	return report.OK, commands
}

//tier:long
func TestCheckWarnsThatTheNextTenantWouldBeHidden(t *testing.T) {
	t.Parallel()
	m, k := sandbox.SharedMySQL(t), sandbox.SharedKafka(t)
	for _, mode := range []string{"poll", "binlog"} {
		db := m.NewDatabase(t)
		user := "u" + db[len(db)-8:]
		mysqlExec(t, m, "CREATE TABLE "+db+".o "+outboxColumns,
			"ALTER TABLE "+db+".o ADD status VARCHAR(16) NOT NULL DEFAULT 'PENDING', ADD published_at DATETIME(6)",
			"CREATE USER "+user+" IDENTIFIED BY 'relay'", "GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO "+user)
		s := newSite(t, fmt.Sprintf("source: {address: %q, user: %s, password: relay, mode: %s}\nkafka: {brokers: [%q]}\n"+
			"tables: [{table: '%s%%.o', topic: %s, after_publish: {action: mark}}]\n",
			m.Addr(), user, mode, k.Addrs()[0], db, k.NewTopic(t, 1, nil)))
		var start []string
		if mode == "binlog" {
			start = []string{"--set", "source.start=snapshot"}
		}
		blind := s.start("init", db+"%.o", "--mysql", "mysql://"+user+":relay@"+m.Addr())
		blind.wait()
		holds(t, blind.err.String(), []string{"no table matches, or this user has no SELECT"})

		mysqlExec(t, m, "GRANT SELECT, UPDATE ON "+db+".o TO "+user)
		ok, commands := s.advice(start...)
		if !ok || len(commands) == 0 {
			t.Fatalf("%s: with a grant on one table, check passes (%t) and advises %q", mode, ok, commands)
		}
		mysqlExec(t, m, commands...)
		mysqlExec(t, m, "CREATE DATABASE "+db+"b", "CREATE TABLE "+db+"b.o LIKE "+db+".o")
		ok, commands = s.advice(start...)
		if !ok || len(commands) > 0 {
			t.Errorf("%s: with the next tenant, check passes (%t) and advises %q", mode, ok, commands)
		}
		holds(t, s.exits(0, append([]string{"check"}, start...)...), []string{"table " + db + "b.o"})
		mysqlExec(t, m, "DROP DATABASE "+db+"b", "DROP USER "+user)
	}
}

//tier:slow
func TestWhatCheckPrintsLeadsToAWorkingPair(t *testing.T) {
	t.Parallel()
	ca := sandbox.NewAuthority(t, "ours")
	server := ca.Issue(sandbox.CertificateOptions{Name: "server"})
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Certificate: &server, ClientCA: ca.CAFile()})
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{
		Authorizer: true, Properties: map[string]string{"super.users": "User:ANONYMOUS;User:admin"},
		Listeners: map[string]sandbox.KafkaListener{"LOGIN": {
			Certificate: &server, Mechanisms: []string{"PLAIN"},
			Users: map[string]string{"relay": "relay", "admin": "admin", "other": "relay"},
		}},
	})
	mysqlExec(t, m, "DROP USER relay@'%'", "CREATE USER relay IDENTIFIED BY 'relay' REQUIRE SSL", "CREATE DATABASE app",
		"CREATE TABLE app.o "+outboxColumns,
		"ALTER TABLE app.o ADD status VARCHAR(16) NOT NULL DEFAULT 'PENDING', ADD published_at DATETIME(6)")
	configured := func() *site {
		s := newSite(t, "")
		s.write("outbox-relay.yaml", fmt.Sprintf(`name: pair
http: {address: %q}
source: {address: %q, user: relay, password: relay, start: latest, heartbeat: 500ms,
  tls: &tls {mode: verify-ca, ca: %q}}
kafka:
  brokers: %q
  tls: *tls
  sasl: {mechanism: plain, user: relay, password: relay}
  create_topics: {enabled: true, replication_factor: 1}
checkpoint: {store: mysql}
audit: {enabled: true, delay: 1s}
tables: [{table: app.o, after_publish: {action: mark}}]
`, s.http, m.Addr(), ca.CAFile(), k.ListenerAddrs("LOGIN")[0]))
		return s
	}
	s := configured()
	s.write("admin.properties", "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nssl.truststore.type=PEM\n"+
		"ssl.truststore.location="+ca.CAFile()+"\nsasl.jaas.config=org.apache.kafka.common.security.plain."+
		`PlainLoginModule required username="admin" password="admin";`+"\n")
	mysql, acls := m.Tool(t, "mysql"), sandbox.KafkaTool(t, "kafka-acls.sh")
	for round := 0; ; round++ {
		ok, commands := s.advice()
		if ok && len(commands) == 0 {
			break
		}
		if round == 3 {
			t.Fatalf("check does not pass; it advises %q", commands)
		}
		for _, command := range commands {
			t.Log(command)
			paste := exec.CommandContext(t.Context(), mysql, "-e", command)
			if strings.HasPrefix(command, "kafka-") {
				paste = exec.CommandContext(t.Context(), "sh", "-c", filepath.Dir(acls)+"/"+command)
			}
			paste.Dir = s.dir
			if out, err := paste.CombinedOutput(); err != nil {
				t.Fatalf("%s: %v\n%s", command, err, out)
			}
		}
		sandbox.Require(t, k.Settle(t.Context()))
	}

	// Some are needed only at the first start, so revoke them before it.
	named := func(what string) {
		t.Helper()
		_, commands := s.advice()
		if !strings.Contains(strings.Join(commands, "\n"), what) {
			t.Errorf("without %s, check advises %q", what, commands)
		}
	}
	for _, g := range s.rights().MySQL[0].Grants {
		for privilege := range strings.SplitSeq(g.Privileges, ", ") {
			mysqlExec(t, m, "REVOKE "+privilege+" ON "+g.On+" FROM relay")
			named(privilege)
			mysqlExec(t, m, "GRANT "+privilege+" ON "+g.On+" TO relay")
		}
	}
	for _, acl := range s.aclsOf(nil) {
		if acl.Resource == "group" { // only trace uses it, and check has passed without it
			continue
		}
		sandbox.Require(t, k.Revoke(acl))
		named("--operation " + acl.Operation.String())
		sandbox.Require(t, k.Grant(acl))
	}

	first := s.start("run")
	s.awaitReadyz(first, 200, "active")
	done := func(s *site, id int) {
		t.Helper()
		insertO(t, m, id)
		db := m.DB(t, "app")
		sandbox.Eventually(t, "the row is marked and audited", func() bool {
			var marked int
			err := db.QueryRow("SELECT COUNT(*) FROM o WHERE status = 'PUBLISHED'").Scan(&marked)
			_, status := s.get("/status")
			return err == nil && marked == id && regexp.MustCompile(`"verified":\s*true`).MatchString(status)
		})
	}
	done(s, 1)
	second := configured()
	denied := second.start("run", "--set", "kafka.sasl.user=other")
	second.awaitReadyz(denied, 503, "lacks Write on all of these topics")
	denied.stop()
	standby := second.start("run")
	second.awaitReadyz(standby, 200, "standby")
	first.stop()
	second.awaitReadyz(standby, 200, "active")
	done(second, 2)

	wrong := s.start("check", "--set", "kafka.sasl.mechanism=scram-sha-256")
	if wrong.wait() != 1 || strings.Contains(strings.Join(strings.Fields(wrong.out.String()), " "), "that it runs") {
		t.Errorf("a wrong mechanism has another cause:\n%s", wrong.out.String())
	}
	mysqlExec(t, m, "SET GLOBAL partial_revokes = ON", "CREATE DATABASE tenant_1", "CREATE TABLE tenant_1.o LIKE app.o",
		"GRANT SELECT ON `tenant\\_%`.* TO relay")
	ok, commands := s.advice("--set", "tables.0.table=tenant_%.o", "--set", "tables.0.from=latest")
	if ok || !slices.Contains(commands, "GRANT SELECT ON *.* TO 'relay'@'%';") {
		t.Errorf("under partial_revokes, check passes (%t) or advises %q", ok, commands)
	}
}
