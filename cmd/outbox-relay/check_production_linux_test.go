//tier:long

package main

import (
	"fmt"
	"net"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"outbox-relay/internal/testkit/sandbox"
)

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

	blocks := codeBlocks(guideSection(t, "README.md", "Run it on your own servers"), "sh")
	_, afterInstall, _ := strings.Cut(blocks[0], "\n")
	o.run(afterInstall + strings.Join(blocks[1:], ""))
	o.awaitRole(o.http, "active")
	o.insert("app")

	const file = "orders-relay/outbox-relay.yaml"
	shown := o.wantShortCheck()
	files := strings.NewReplacer("ca: <file>", "ca: "+ca.CAFile())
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
