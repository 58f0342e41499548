package main

import (
	"fmt"
	"os"
	"regexp"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func TestStatusWaitsForTheRelayAndExplainsAHalt(t *testing.T) {
	t.Parallel()
	s := newPrintSite(t, "file")
	holds(t, s.exits(1, "status", "--wait=200ms"), []string{"no relay runs"})
	waiting := s.start("status", "--wait=2m")
	r := s.start("run", "--set=on_halt=wait")
	if code := waiting.wait(); code != 0 {
		t.Fatalf("exit code %d: %s", code, waiting.err.String())
	}
	mysqlExec(t, sandbox.SharedMySQL(t), "INSERT INTO "+s.table+" VALUES (NULL, 'a', NULL, 'e', '{}')")
	s.awaitReadyz(r, 503, "halted")
	out := s.exits(1, "status")
	release, _ := buildVersion()
	holds(t, out, []string{"\nversion      " + release + "\n"})
	halt := regexp.MustCompile(`(?s)\n\w{8} +Halted at .*\n  fix .*\n  give up .*\n +outbox-relay fix \w{8} --give-up`).
		FindString(out)
	if halt == "" || regexp.MustCompile(`.{121}`).MatchString(halt) {
		t.Errorf("want short lines of cause, fix and give up in:\n%s", out)
	}
}

func TestAnIdleRelayIsNotReadyBeforeABrokerResponds(t *testing.T) {
	t.Parallel()
	m := sandbox.SharedMySQL(t)
	table := m.NewDatabase(t) + ".o"
	mysqlExec(t, m, "CREATE TABLE "+table+" "+outboxColumns)
	s := newSite(t, rules(m.Addr(), nothingListens, table, ""))

	r := s.start("run", "--set=source.heartbeat=30s")
	s.awaitReadyz(r, 503, "starting: connecting to Kafka")
	holds(t, s.exits(1, "status", "--wait=1s"), []string{"connecting to Kafka"})
}

func TestRunEndsAtItsTimeout(t *testing.T) {
	t.Parallel()
	s := newPrintSite(t, "file")
	s.insert("a")
	out := s.exits(1, "run", "--until-caught-up", "--timeout=3s", "--set=source.start=snapshot",
		"--set=tables.0.topic=never-created")
	holds(t, out, []string{"not caught up within --timeout 3s: " + relayName(t)})
	holds(t, s.exits(exitUsage, "run", "--timeout=1s"), []string{"needs --until-caught-up"})
}

func TestDryRunNeedsNoKafkaSection(t *testing.T) {
	t.Parallel()
	s := newPrintSite(t, "file")
	s.insert("first")
	s.write("outbox-relay.yaml", fmt.Sprintf(
		"source: {address: %q, user: relay, password: relay, start: snapshot}\ntables: [{table: %s}]",
		sandbox.SharedMySQL(t).Addr(), s.table))
	holds(t, s.exits(0, "run", "--dry-run", "--until-caught-up"), []string{`"first"`})
	holds(t, s.exits(exitConfiguration, "run"), []string{"kafka.brokers"})
}

func TestAnOversizedHTTPCertificateIsRefused(t *testing.T) {
	t.Parallel()
	s := newSite(t, rules(nothingListens, nothingListens, "app.o", ""))
	file := s.write("huge.pem", "")
	sandbox.Require(t, os.Truncate(file, 5<<20))
	out := s.exits(exitConfiguration, "run", "--set=http.tls.cert="+file, "--set=http.tls.key="+file)
	holds(t, out, []string{"4 MiB"})
}
