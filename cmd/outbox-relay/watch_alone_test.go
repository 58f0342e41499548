package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"outbox-relay/internal/adopt/watch"
	"outbox-relay/internal/testkit/sandbox"
)

// aloneConfig has two sources on one server. Each source has one outbox table, and the first marks its rows.
const aloneConfig = `source: {user: root, start: latest, position: %[5]s}
sources:
  - name: a
    address: %[1]q
    tables: [{table: %[2]s.outbox, topic: %[4]q, after_publish: {action: mark}}]
  - name: b
    address: %[1]q
    tables: [{table: %[2]s.sibling, topic: %[4]s.sibling}]
kafka: {brokers: [%[3]q], create_topics: {enabled: true, replication_factor: 1}}
`

//tier:long
func TestWatchAndTheRelayCountTheEventsThatWereCommittedAlone(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]sandbox.MySQLOptions{
		"compressed": {Args: []string{"--binlog-transaction-compression=ON"}},
		"5.7":        {Version: "5.7", NoGTIDs: true},
		"MariaDB":    {Version: "mariadb-11.8", Args: []string{"--log-bin-compress=ON", "--log-bin-compress-min-len=10"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			countEventsCommittedAlone(t, sandbox.RunMySQL(t, o))
		})
	}
}

func countEventsCommittedAlone(t *testing.T, m *sandbox.MySQL) {
	k := sandbox.SharedKafka(t)
	s := newWatchSite(t, m, k, watchedColumns+", event_type VARCHAR(64), published_at DATETIME(6), "+
		"status VARCHAR(16) NOT NULL DEFAULT 'PENDING', KEY (status, id)")
	db := strings.TrimSuffix(s.table, ".outbox")
	s.sql("USE "+db, "CREATE TABLE orders (id SERIAL, n INT)", "CREATE TABLE sibling LIKE outbox",
		"INSERT INTO orders VALUES (1, 0)")
	position := "gtid"
	if m.NoGTIDs() {
		position = "file"
	}
	s.site = newSite(t, fmt.Sprintf(aloneConfig, m.Addr(), db, k.Addrs()[0], s.topic, position))
	// The default name is the test's name, which becomes too long once a source's name is appended.
	relay := s.start("run", "--set", "name=shop")
	s.awaitReadyz(relay, 200, "")

	// Each transaction inserts one event, whose type is the transaction's name.
	const change = "UPDATE orders SET n = n + 1; "
	const remove = "DELETE FROM outbox WHERE id = LAST_INSERT_ID(); "
	const sibling = "INSERT INTO sibling (aggregate_id, event_type, payload) VALUES ('k', 'Sibling', '{}'); "
	const xaEnd = "XA END 'x'; XA PREPARE 'x'; XA COMMIT 'x'"
	transactions := []struct {
		name, statements string
		alone            bool
	}{
		{"AfterItsChange", "BEGIN; " + change + "EVENT; COMMIT", false},
		{"BeforeItsChange", "BEGIN; EVENT; " + change + "COMMIT", false},
		{"DeletedWithChange", "BEGIN; " + change + "EVENT; " + remove + "COMMIT", false},
		{"XAWithChange", "XA START 'x'; " + change + "EVENT; " + xaEnd, false},
		{"KeptChange", "BEGIN; " + change + "SAVEPOINT s; " + change + "ROLLBACK TO s; EVENT; COMMIT", false},
		{"Autocommit", change + "EVENT", true},
		{"Deleted", "BEGIN; EVENT; " + remove + "COMMIT", true},
		{"NoValueChanged", "BEGIN; UPDATE orders SET n = n; EVENT; COMMIT", true},
		{"UndoneChange", "BEGIN; EVENT; SAVEPOINT s; " + change + "ROLLBACK TO s; COMMIT", true},
		{"WithSibling", "BEGIN; EVENT; " + sibling + "COMMIT", true},
		{"XA", "XA START 'x'; EVENT; " + xaEnd, true},
	}
	var want []watch.TypeCount
	for i, tx := range transactions {
		id := fmt.Sprint(i + 1)
		insert := fmt.Sprintf("INSERT INTO outbox (aggregate_id, event_type, payload) VALUES ('k', '%s', '%s')", tx.name, id)
		s.sql(strings.Split("USE "+db+"; "+strings.Replace(tx.statements, "EVENT", insert, 1), "; ")...)
		if tx.alone {
			want = append(want, watch.TypeCount{Type: tx.name, Rows: 1, Alone: 1, FirstIDs: []string{id}})
		}
	}

	series := func(metric, source, table string, value int) string {
		return fmt.Sprintf("outbox_relay_%s{source=\"shop-%s\",table=\"%s.%s\"} %d\n", metric, source, db, table, value)
	}
	s.awaitPage("/metrics", series("rows_total", "a", "outbox", len(transactions)))
	s.awaitPage("/metrics", series("committed_alone_rows_total", "a", "outbox", len(want)))
	s.awaitPage("/metrics", series("committed_alone_rows_total", "b", "sibling", 1))
	if code := relay.stop(); code != 0 {
		t.Fatalf("exit code %d: %s", code, relay.err.String())
	}

	check := func(args []string, want []watch.TypeCount) {
		t.Helper()
		r := s.finish(s.start(append(args, "--json")...), 0)
		if r.Counts.InsertsRead != int64(len(transactions)) || r.Counts.CommittedAlone != int64(len(want)) {
			t.Errorf("%v counts %+v", args, r.Counts)
		}
		if diff := cmp.Diff(want, r.AloneByType); diff != "" {
			t.Errorf("%v, -want +got:\n%s", args, diff)
		}
	}
	id := []string{"--id", "header:id", "--id-column", "id"}
	withFile := append([]string{"watch", s.table, "--topics", s.topic, "--set", "name=shop", "--source", "a"}, id...)
	check(withFile, want)
	check(append(withFile, "--config", "outbox-relay.yaml", "--brokers", k.Addrs()[0]), want)
	// Without the configuration, nothing shows that the sibling is an outbox table.
	check(s.command(s.replica, id...), slices.DeleteFunc(want, func(c watch.TypeCount) bool {
		return c.Type == "WithSibling"
	}))
}

func TestWatchPrintsTheEventsThatWereCommittedAlone(t *testing.T) {
	t.Parallel()
	const risk = "a crash between the two commits"
	cancelled := watch.TypeCount{Type: "Cancelled", Rows: 5, Alone: 4, FirstIDs: []string{"2", "4", "6"}}
	untyped := watch.TypeCount{Rows: 1, Alone: 1, FirstIDs: []string{"7"}}
	report := func(types ...watch.TypeCount) *watch.Report {
		r := &watch.Report{Binlog: true, Counts: watch.Counts{InsertsRead: 200}, AloneByType: types}
		for _, c := range types {
			r.Counts.CommittedAlone += c.Alone
		}
		return r
	}
	many := report(slices.Repeat([]watch.TypeCount{cancelled}, namedOfAKind+2)...)

	for name, c := range map[string]struct {
		report *watch.Report
		all    bool
		lines  int
		parts  []string
	}{
		"no binlog": {&watch.Report{}, false, 1, []string{"not checked"}},
		"none":      {report(), false, 1, []string{"0 of 200 rows"}},
		"two types": {report(cancelled, untyped), false, 4, []string{
			"5 of 200 rows", "Cancelled: 4 of 5 (ids 2, 4, 6, ...)\n", "no event type: 1 of 1 (id 7)\n", risk,
		}},
		"many types":            {many, false, namedOfAKind + 3, []string{"and 2 more", risk}},
		"many types with --all": {many, true, namedOfAKind + 4, []string{risk}},
	} {
		lines := (&watchPrinter{watching: &watching{all: c.all}}).aloneLines(c.report)
		if holds(t, strings.Join(lines, "\n"), c.parts); len(lines) != c.lines {
			t.Errorf("%s: want %d lines, got %q", name, c.lines, lines)
		}
	}
}
