package main

import (
	"fmt"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

//tier:long
func TestIgnoreTableCaseSurvivesAStartWithoutMySQL(t *testing.T) {
	t.Parallel()
	m, k := sandbox.SharedMySQL(t), sandbox.SharedKafka(t)
	if query(t, m, "SELECT @@lower_case_table_names") != "0" {
		t.Skip("this server ignores case itself")
	}
	db, proxy := m.NewDatabase(t), sandbox.RunProxy(t, m.Addr())
	mysqlExec(t, m, "CREATE TABLE "+db+".Events (id INT PRIMARY KEY)")
	mysqlExec(t, m, "INSERT INTO "+db+".Events VALUES (1)")
	topic := k.NewTopic(t, 1, nil)
	s := newSite(t, fmt.Sprintf(`source: {address: "relay:relay@tcp(%s)/", start: snapshot, ignore_table_case: yes}
tables: [{table: %s.events, preset: none, topic: %s, key: "{id}", value: "{id}"}]
kafka: {brokers: %q}
`, proxy.Addr(), db, topic, k.Addrs()[0]))
	run := func(flags ...string) {
		c := s.start(append([]string{"run", "--until-caught-up", "--set", "http.address=127.0.0.1:0"}, flags...)...)
		c.awaitLog("also matches " + db + ".Events")
		if proxy.Refuse(false); c.wait() != 0 {
			t.Fatal(c.err.String())
		}
	}
	run()
	mysqlExec(t, m, "INSERT INTO "+db+".Events VALUES (2)")
	proxy.Refuse(true)
	run()

	// A table that appears later in yet another case must not be skipped.
	c := s.start("run", "--set", "http.address=127.0.0.1:0")
	c.awaitLog("also matches")
	mysqlExec(t, m, "CREATE TABLE "+db+".EVENTS (id INT PRIMARY KEY)")
	mysqlExec(t, m, "INSERT INTO "+db+".EVENTS VALUES (3)")
	if c.awaitLog("was not found at startup"); c.wait() == 0 {
		t.Fatal(c.err.String())
	}
	run("--set", "tables.from=latest")
	got := ""
	o := relaytest.ConsumeOptions{Brokers: k.Addrs(), Topics: []string{topic}}
	err := relaytest.Consume(t.Context(), o, func(m relaytest.Message) error {
		got += string(m.Value)
		return nil
	})
	if err != nil || got != "123" {
		t.Errorf("published %q, %v", got, err)
	}
}
