package main

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/go-mysql-org/go-mysql/mysql"

	"outbox-relay/internal/testkit/sandbox"
)

// configure replaces the configuration. source adds to that section, and each entry is the keys of one of sources.
func (s *printSite) configure(source string, entries ...string) {
	text := fmt.Sprintf(`name: %s
http: {address: %q}
checkpoint: {path: %q}
kafka: {brokers: [%q]}
tables: [{table: %s, topic: %s}]
source: {user: relay, password: relay, start: snapshot, heartbeat: 500ms, %s}
sources:
`, relayName(s.t), s.http, s.checkpoint(), sandbox.SharedKafka(s.t).Addrs()[0], s.table, s.topic, source)
	for _, keys := range entries {
		text += "  - {" + keys + "}\n"
	}
	s.write("outbox-relay.yaml", text)
}

func sourceEntry(name, address string) string {
	return fmt.Sprintf("name: %s, address: %q", name, address)
}

// unwrapped joins the lines into which commands break a message.
func unwrapped(text string) string { return strings.Join(strings.Fields(text), " ") }

//tier:long
func TestASecondShardRepeatsNoRow(t *testing.T) {
	t.Parallel()
	first, second := sandbox.SharedMySQL(t), sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	for _, store := range []string{"file", "mysql", "kafka"} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			s := newPrintSite(t, store)
			database, _, _ := strings.Cut(s.table, ".")
			mysqlExec(t, second, "CREATE DATABASE "+database)
			mysqlExec(t, second, "CREATE TABLE "+s.table+" "+outboxColumns)
			alone := fmt.Sprintf("address: %q", first.Addr())
			s.configure(alone)
			s.insert("old")
			s.catchUp("--sink=kafka")
			s.insert("backlog")

			a, b := sourceEntry("a", first.Addr()), sourceEntry("b", second.Addr())
			s.configure("", b, a)
			step := "add relay_name: " + relayName(t) + " to the entry a of sources"
			s.exits(0, "check", s.store, "--source=b")
			for _, start := range []string{"snapshot", "latest"} {
				holds(t, s.exits(78, "run", "--until-caught-up", s.store, "--set=source.start="+start), []string{step})
			}
			report := s.exits(1, "check", s.store)
			holds(t, unwrapped(report), []string{step})
			if store == "file" {
				holds(t, unwrapped(s.exits(1, "check", "--set=checkpoint.store=mysql")),
					[]string{step, "keep checkpoint.store: file"})
			}
			s.wantPublished("old")

			s.configure(alone)
			otherPort := "--set=http.address=" + sandbox.ReserveAddr(t)
			old := s.start("run", s.store, otherPort)
			s.exits(0, "status", "--wait=2m", otherPort)
			s.configure("", b, a+", relay_name: "+relayName(t))
			grown := s.start("run", s.store)
			holds(t, unwrapped(s.exits(0, "status", "--wait=2m")), []string{"role active", "role standby"})
			old.stop()
			grown.stop()
			s.insert("during the rollout")
			s.catchUp("--sink=kafka")
			mysqlExec(t, second, "INSERT INTO "+s.table+" VALUES (NULL, 'a', 'second', 'e', '{}')")
			s.catchUp("--sink=kafka")

			s.configure(alone)
			s.insert("rolled back")
			s.catchUp("--sink=kafka")
			s.wantPublished("old", "backlog", "during the rollout", "second", "rolled back")
		})
	}
}

//tier:long
func TestACopiedEntryIsNamed(t *testing.T) {
	t.Parallel()
	s := newPrintSite(t, "file")
	address := sandbox.SharedMySQL(t).Addr()
	a, b := sourceEntry("a", address), sourceEntry("b", sandbox.RunProxy(t, address).Addr())
	both := fmt.Sprintf("%[1]s-a and %[1]s-b both read %s", relayName(t), s.table)
	s.configure("", a, b)
	holds(t, unwrapped(s.exits(1, "check", "--source=b")), []string{"failed same table " + both, "published twice"})
	run := s.start("run")
	run.awaitLog(`read the same table" source=` + relayName(t) + "-b")
	holds(t, unwrapped(s.exits(0, "status", "--wait=2m")), []string{both, "Correct the address", both})
	run.stop()

	s.configure("", a, fmt.Sprintf("%s, tables: [{table: '%s%%', from: latest, topic: %s}]",
		b, s.table, sandbox.SharedKafka(t).NewTopic(t, 1, nil)))
	holds(t, unwrapped(s.exits(0, "check")), []string{"warning same table " + both})
}

//tier:long
func TestEachSourceHasItsOwnTables(t *testing.T) {
	t.Parallel()
	s, billing := newPrintSite(t, "file"), newPrintSite(t, "file")
	address := sandbox.SharedMySQL(t).Addr()
	withKey := func(key string) {
		s.configure("ignore_table_case: true", sourceEntry("a", address),
			fmt.Sprintf("%s, relay_name: own-tables, tables: [{table: %s, topic: %s, key: %q}]",
				sourceEntry("b", address), strings.TrimSuffix(billing.table, "o")+"O", billing.topic, key))
	}
	withKey("{aggregate_id}")
	s.insert("order")
	billing.insert("invoice")
	report := s.exits(0, "check")
	wantCount(t, report, "sources[1].tables[0].table: also matches "+billing.table, 1)
	wantCount(t, report, "same table", 0)
	grants := strings.ReplaceAll(s.exits(0, "config", "grants", "--source=b"), "`", "")
	holds(t, grants, []string{billing.topic})
	wantCount(t, grants, s.table, 0)
	s.catchUp("--sink=kafka")

	run := s.start("run")
	s.exits(0, "status", "--wait=2m")
	holds(t, s.exits(0, "status", "--source=b"), []string{"own-tables"})
	s.exits(0, "pause", "--source=b")
	resume := []string{"outbox-relay resume", "--source own-tables"}
	holds(t, unwrapped(s.exits(1, "status", "--source=b")), resume)
	holds(t, s.exits(0, "checkpoint", "show", "--source=b"), resume)
	s.exits(0, "resume", "--source=b")
	for _, reload := range []struct{ key, log string }{
		{"{unclosed", "sources[1].tables[0].key"},
		{"new-{aggregate_id}", "rules_changed=true"},
	} {
		withKey(reload.key)
		run.Signal(syscall.SIGHUP)
		run.awaitLog(reload.log)
	}
	wantCount(t, run.err.String(), "checking the new rules", 1)
	run.stop()
	billing.insert("refund")
	s.catchUp("--sink=kafka")
	s.exits(0, "verify", "--since=1h")
	report = s.exits(0, "replay", "--table="+billing.table, "--ids=1", "--yes")
	wantCount(t, report, "none of this source's tables matches --table", 1)
	s.wantPublished("order")
	billing.wantPublished("invoice", "new-refund", "new-invoice")
}

// vtgateAnswers rejects the session settings, as Vitess 24 does, and all else but the known statements.
type vtgateAnswers struct {
	fakeAnswers

	known []string
}

func (v vtgateAnswers) HandleQuery(query string) (*mysql.Result, error) {
	if slices.Contains(v.known, query) {
		return v.fakeAnswers.HandleQuery(query)
	}
	return nil, mysql.NewError(mysql.ER_UNKNOWN_ERROR, "syntax error")
}

func TestCheckRecognizesVTGate(t *testing.T) {
	t.Parallel()
	const advice = "is Vitess's vtgate"
	for _, c := range []struct {
		name, version, want string
		known               []string
	}{
		{"default version", "8.4.6-Vitess", advice, nil},
		{"chosen version", "8.0.40", advice, []string{"SHOW VITESS_TARGET"}},
		{"another proxy", "8.0.40", "syntax error", nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			address := serveMySQL(t, c.version, mysql.AUTH_NATIVE_PASSWORD, vtgateAnswers{known: c.known})
			s := newSite(t, rules(address, sandbox.ReserveAddr(t), "shop.outbox", ""))
			for _, mode := range []string{"binlog", "poll"} {
				holds(t, unwrapped(s.exits(1, "check", "--set=source.mode="+mode)), []string{c.want})
			}
		})
	}
}
