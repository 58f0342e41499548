//tier:long

package main

import (
	"fmt"
	"net"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"outbox-relay/config"
	"outbox-relay/internal/testkit/sandbox"
)

// continuation matches what belongs to the command on the line before.
var continuation = regexp.MustCompile(`(?s)\\\n|<<SQL\n.*?\nSQL`)

// Only the hosts and ports are replaced. "make test-systemd" runs the page's last block.
//
//tier:slow
func TestTheChecklistRunsAsPrinted(t *testing.T) {
	t.Parallel()
	ca := sandbox.NewAuthority(t, "ours")
	server := ca.Issue(sandbox.CertificateOptions{Name: "server"})
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Certificate: &server, ClientCA: ca.CAFile()})
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{
		Brokers: 3, Authorizer: true, Properties: map[string]string{"super.users": "User:ANONYMOUS;User:admin"},
		Listeners: map[string]sandbox.KafkaListener{"LOGIN": {Certificate: &server, Mechanisms: []string{"SCRAM-SHA-512"}}},
	})
	sandbox.Require(t, k.SetUser(t.Context(), "admin", "admin"))
	mysqlExec(t, m, "DROP USER relay@'%'", "CREATE DATABASE shop")

	o, second := newOperator(t, m, k), sandbox.ReserveAddr(t)
	o.write("mysql-ca.pem", fileText(t, ca.CAFile()))
	o.write("kafka-ca.pem", fileText(t, ca.CAFile()))
	o.write("admin.properties", `security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-512
ssl.truststore.type=PEM
ssl.truststore.location=kafka-ca.pem
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password="admin";
`)
	page := strings.NewReplacer("db1:3306", m.Addr(), "db1", "127.0.0.1", "k1:9094", k.ListenerAddrs("LOGIN")[0],
		":9734", second, "/etc/outbox-relay", o.dir).Replace(readPage(t, "docs/run/checklist.md"))

	blocks, commands := codeBlocks(page, "sh"), 0
	next := func() string {
		t.Helper()
		block := blocks[0]
		blocks = blocks[1:]
		commands += strings.Count(continuation.ReplaceAllString(block, ""), "\n") + strings.Count(block, "&&")
		return o.run(block)
	}

	next()
	o.insert("shop")
	wantCount(t, next(), "warning", 0)
	got := config.Print(loadText(t, fileText(t, o.dir+"/outbox-relay.yaml")))
	want := config.Print(loadText(t, codeBlocks(page, "yaml")[0], "http.address="+o.http))
	if string(got) != string(want) {
		t.Errorf("init prints\n%s\nand the page shows\n%s", got, want)
	}

	next()
	sandbox.Require(t, k.Settle(t.Context()))
	wantCount(t, next(), "For production", 0)
	o.wantShortCheck()

	next()
	o.awaitRole(o.http, "active")
	o.wantEachRowOnce(0) // a row that is written as a snapshot begins may be repeated
	o.insert("shop")
	next()
	o.awaitRole(second, "standby")
	o.insert("shop")
	next()
	o.insert("shop")
	o.awaitRole(second, "active")
	holds(t, next(), []string{"No problems"})
	t.Logf("%d commands", commands)
	if commands > 12 {
		t.Error("the way to a takeover is too long")
	}

	insert, rest, _ := strings.Cut(blocks[0], "\noutbox-relay")
	o.run(insert)
	o.wantEachRowOnce(1)
	holds(t, o.run("outbox-relay"+rest), []string{"duplicate records: 0"})
	if blocks = blocks[1:]; len(blocks) != 1 {
		t.Errorf("these blocks were not run: %q", blocks)
	}
}

// wantShortCheck returns what a passing check shows on a terminal.
func (o *operator) wantShortCheck() string {
	o.t.Helper()
	shown, lines := o.onTerminal("outbox-relay check")
	if lines > 24 {
		o.t.Errorf("check takes %d lines", lines)
	}
	return shown
}

func TestCheckLeadsFromTheQuickStartToProduction(t *testing.T) {
	t.Parallel()
	ca := sandbox.NewAuthority(t, "ours")
	server := ca.Issue(sandbox.CertificateOptions{Name: "server"})
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Certificate: &server, ClientCA: ca.CAFile()})
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{
		Listeners: map[string]sandbox.KafkaListener{"SECURE": {Certificate: &server}},
	})
	o, second := newOperator(t, m, k), sandbox.ReserveAddr(t)
	host, port, _ := net.SplitHostPort(m.Addr())
	o.run(fmt.Sprintf("export MYSQL_HOST=%s MYSQL_TCP_PORT=%s KAFKA=%s", host, port, k.Addrs()[0]))

	blocks := codeBlocks(guideSection(t, "README.md", "Quick start"), "sh")
	_, afterInstall, _ := strings.Cut(blocks[0], "\n")
	o.run(afterInstall + blocks[1])
	o.insert("app")

	const file = "orders-relay/outbox-relay.yaml"
	shown := o.wantShortCheck()
	files := strings.NewReplacer("ca: <file>", "ca: "+ca.CAFile(), "<file>", o.write("token", "secret"))
	text := pasteRecommended(t, fileText(t, o.dir+"/"+file), files.Replace(shown))
	o.write(file, strings.Replace(text, k.Addrs()[0], k.ListenerAddrs("SECURE")[0], 1)) // "use their TLS port"

	advice, _ := o.try("outbox-relay check")
	for _, grant := range regexp.MustCompile(`(?m)^ +GRANT .*`).FindAllString(advice, -1) {
		mysqlExec(t, m, grant)
		o.insert("app")
	}
	advice, _ = o.try("outbox-relay check")
	holds(t, advice, []string{"outbox-relay checkpoint move", " 1 failed"})
	o.run("kill $!; wait $!")
	o.insert("app")
	o.run(regexp.MustCompile(`outbox-relay checkpoint move.*`).FindString(shown))
	wantCount(t, o.wantShortCheck(), "For production", 0)
	all, _ := o.onTerminal("outbox-relay check --all")
	holds(t, all, []string{"gtid_mode"})

	o.run("outbox-relay run & first=$!")
	o.awaitRole(o.http, "active")
	o.run("outbox-relay run --set http.address=" + second + " &")
	o.awaitRole(second, "standby")
	o.insert("app")
	o.run("kill $first")
	o.awaitRole(second, "active")
	o.insert("app")
	o.wantEachRowOnce(1)
	holds(t, o.run("outbox-relay status --set http.address="+second), []string{"No problems"})
}

var recommendedLine = regexp.MustCompile(`(?m)^  (?:\(top level\)|(\S+)) +(\w+: .*)$`)

// pasteRecommended sets each line that check has shown in its section of a file.
func pasteRecommended(t *testing.T, file, shown string) string {
	t.Helper()
	var root map[string]any
	sandbox.Require(t, yaml.Unmarshal([]byte(file), &root))
	_, block, found := strings.Cut(shown, "\nFor production")
	if !found {
		t.Fatal("check recommends nothing")
	}

	for _, line := range recommendedLine.FindAllStringSubmatch(block, -1) {
		section := root
		for name := range strings.FieldsSeq(strings.ReplaceAll(line[1], ".", " ")) {
			if list, isFirst := strings.CutSuffix(name, "[0]"); isFirst {
				section = section[list].([]any)[0].(map[string]any)
			} else {
				section = section[name].(map[string]any)
			}
		}
		sandbox.Require(t, yaml.Unmarshal([]byte(line[2]), &section))
	}

	text, err := yaml.Marshal(root)
	sandbox.Require(t, err)
	return string(text)
}

func TestInitAndCheckSayWhatNeedsAction(t *testing.T) {
	t.Parallel()
	m, k := sandbox.SharedMySQL(t), sandbox.SharedKafka(t)
	db, ours := m.NewDatabase(t), k.NewTopic(t, 1, nil)
	theirs := k.NewTopic(t, 1, map[string]string{"cleanup.policy": "compact"})
	initial := fmt.Sprintf("export MYSQL_PASSWORD=relay; outbox-relay init %s.outbox_events --mysql mysql://relay@%s "+
		"--brokers %s ", db, m.Addr(), k.Addrs()[0])
	checking := initial + "> outbox-relay.yaml; outbox-relay check "
	recommended := checking + "--set checkpoint.store=mysql --set tables.0.after_publish.action=delete " +
		"--set tables.0.after_publish.retention=24h "

	o := newOperator(t, m, k)
	o.run("outbox-relay schema --minimal | mysql " + db)
	o.insert(db)
	mysqlExec(t, m, "UPDATE "+db+".outbox_events SET event_type = '"+ours+"'")
	sent, user := m.NewDatabase(t), "u"+db[len(db)-8:]
	o.run("outbox-relay schema | mysql " + sent)
	o.insert(sent)
	mysqlExec(t, m, "UPDATE "+sent+".outbox_events SET status = 'PUBLISHED', published_at = NOW()")
	mysqlExec(t, m, "CREATE USER "+user+" IDENTIFIED BY 'relay'")
	mysqlExec(t, m, "GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO "+user)

	for name, c := range map[string]struct{ script, want, unwanted string }{
		"--set is kept": {
			initial + "--set kafka.create_topics.enabled=false --set audit.enabled=false", "tables:", "enabled: true",
		},
		"production":            {initial + "--production --set source.start=snapshot", " retention: 24h\n", "create_topics"},
		"another sender's rows": {initial + "--production", "no cleanup is set", "  after_publish:"},
		"omitted rows":          {initial + "> outbox-relay.yaml", "warning: 1 row of ", "not ready"},
		"two addresses": {
			checking + "--set source.address=" + m.Addr() + "," + sandbox.RunProxy(t, m.Addr()).Addr(),
			"read_from: primary", "  failed",
		},
		"a wrong password": {recommended + "--set source.password=wrong", " 1 failed", "For production"},
		"a missing table":  {recommended + "--set tables.0.table=" + db + ".misspelled", " 1 failed", "see docs/run/audit"},
		"no grant": {
			checking + "--set tables.0.after_publish.action=delete --set source.start=snapshot --set source.user=" + user,
			" 1 failed", "For production",
		},
		"sent rows": {
			strings.Replace(initial, db, sent, 1) + "--production --set source.start=snapshot", "AGAIN", "not ready",
		},
		"no broker": {
			checking + "--set checkpoint.store=kafka --set kafka.brokers=" + sandbox.ReserveAddr(t),
			" 1 failed", "For production",
		},
		"a topic column": {checking + "--set 'tables.0.topic={event_type|topic}'", "topic " + ours, theirs},
	} {
		if out, _ := o.try(c.script); !strings.Contains(out, c.want) || strings.Contains(out, c.unwanted) {
			t.Errorf("%s: want %q and no %q", name, c.want, c.unwanted)
		}
	}
	wantNarrow(t, o.run(initial))
}
