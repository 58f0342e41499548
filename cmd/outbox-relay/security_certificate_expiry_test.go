package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/testkit/sandbox"
)

// None of the three renewals closes a connection, and the relay is neither restarted nor reloaded.
//
//tier:slow
func TestExpiringCertificatesWarnUntilTheyAreRenewed(t *testing.T) {
	t.Parallel()
	ca := sandbox.NewAuthority(t, "ours")
	issue := func(name string, expiring bool) *sandbox.Certificate {
		return new(ca.Issue(sandbox.CertificateOptions{Name: name, Expiring: expiring}))
	}
	database, broker, own := issue("mysql", true), issue("broker", true), issue("relay", true)
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Certificate: database, ClientCA: ca.CAFile()})
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Listeners: map[string]sandbox.KafkaListener{
		"SECURE": {Certificate: broker, ClientCA: ca.CAFile()},
	}})
	mysqlExec(t, m, "CREATE DATABASE app", "CREATE TABLE app.o "+outboxColumns)

	s := newSite(t, fmt.Sprintf(`source:
  {address: %q, user: relay, password: relay, start: latest, heartbeat: 200ms, tls: {mode: verify-ca, ca: %q}}
kafka: {brokers: [%q], tls: {mode: verify-identity, ca: %[2]q, cert: %[4]q, key: %[4]q}}
tables: [{table: app.o, topic: %s}]
`, m.Addr(), ca.CAFile(), k.ListenerAddrs("SECURE")[0], own.Bundle, k.NewTopic(t, 1, nil)))
	binary, err := sandbox.Relay(t.Context(), sandbox.Build{})
	sandbox.Require(t, err)
	command := func(args ...string) *exec.Cmd {
		cmd := exec.Command(binary, args...)
		cmd.Dir = s.dir
		return cmd
	}

	wantCheck := func(want ...preflight.State) {
		t.Helper()
		out, err := command("check", "--json").Output()
		var report preflight.Report
		if err != nil || json.Unmarshal(out, &report) != nil {
			t.Fatalf("check: %v\n%s", err, out)
		}
		var got []preflight.State
		for _, item := range report.Items {
			if item.Area == "certificates" {
				got = append(got, item.State)
				t.Log(item.State, item.Name, item.Detail, item.Remedy)
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("check reports the certificates as %v, want %v", got, want)
		}
	}
	wantCheck(preflight.Warning, preflight.Warning, preflight.Warning)

	relay := sandbox.RunDaemon(t, command("run"))
	awaitGauge := func(section, role string, want float64) {
		t.Helper()
		series := fmt.Sprintf("outbox_relay_certificate_expiring{role=%q,section=%q,source=%q}", role, section, relayName(t))
		if !sandbox.Within(2*time.Minute, func() bool {
			got, err := relay.Metric(t.Context(), series)
			return err == nil && got == want
		}) {
			t.Fatalf("%s does not become %v", series, want)
		}
	}
	awaitGauge("source", "server", 1)
	awaitGauge("kafka", "server", 1)
	awaitGauge("kafka", "own", 1)
	awaitGauge("kafka", "ca", 0)
	sandbox.Require(t, relay.AwaitResponse(t.Context(), "/readyz"))

	renewed := issue("mysql", false)
	sandbox.Require(t, os.Rename(renewed.CertFile, database.CertFile))
	sandbox.Require(t, os.Rename(renewed.KeyFile, database.KeyFile))
	mysqlExec(t, m, "ALTER INSTANCE RELOAD TLS")
	sandbox.Require(t, os.Rename(issue("relay", false).Bundle, own.Bundle))
	admin, err := k.Admin()
	sandbox.Require(t, err)
	defer admin.Close()
	sandbox.Require(t, admin.IncrementalAlterConfig(sarama.BrokerResource, strconv.Itoa(int(k.Broker(1).ID())),
		map[string]sarama.IncrementalAlterConfigsEntry{"listener.name.secure.ssl.keystore.location": {
			Operation: sarama.IncrementalAlterConfigsOperationSet, Value: &issue("broker", false).Bundle,
		}}, false))

	awaitGauge("kafka", "own", 0)
	awaitGauge("kafka", "server", 0)
	awaitGauge("source", "server", 0)
	wantCheck(preflight.OK)
}
