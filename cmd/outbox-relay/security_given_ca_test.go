package main

import (
	"fmt"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestACAWithoutAModeKeepsTheRelayFromAnotherServer(t *testing.T) {
	t.Parallel()
	ours, other := sandbox.NewAuthority(t, "ours"), sandbox.NewAuthority(t, "other")
	server := ours.Issue(sandbox.CertificateOptions{Name: "server"})
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Certificate: &server, ClientCA: ours.CAFile()})
	k := sandbox.SharedKafka(t)
	mysqlExec(t, m, "CREATE DATABASE app", "CREATE TABLE app.o "+outboxColumns)
	s := newSite(t, fmt.Sprintf(`source: {address: %q, user: relay, password: relay, start: latest}
kafka: {brokers: %q}
tables: [{table: app.o, topic: %s}]
`, m.Addr(), k.Addrs()[0], k.NewTopic(t, 1, nil)))

	s.exits(0, "check", "--set=source.tls.ca="+ours.CAFile())
	for _, mode := range []string{"preferred", "required"} {
		out := s.exits(1, "check", "--set=source.tls.ca="+other.CAFile(), "--set=source.tls.mode="+mode)
		holds(t, out, []string{"certificate"})
	}
}
