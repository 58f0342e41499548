package e2e_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// largeTable describes the table "big": a history that an old worker has sent, and five unsent rows.
type largeTable struct {
	rows        int
	randomKeys  bool
	statusIndex bool
	polls       bool
	partitions  string // the clause, if any
}

const unsentRows = 5

// largeSite has its own server, whose slow log has every statement that examines some hundred rows.
type largeSite struct {
	*auditSite
	largeTable

	server *sandbox.MySQL
	topic  string
}

func newLargeSite(t *testing.T, table largeTable, o e2e.SiteOptions) *largeSite {
	t.Helper()
	s := &largeSite{largeTable: table, topic: sandbox.SharedKafka(t).NewTopic(t, 1, nil)}
	s.server = sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	key, byStatus, order := "id BIGINT AUTO_INCREMENT", "id", ""
	if table.randomKeys {
		key, byStatus, order = "id CHAR(36) NOT NULL", "created_at", "order_by: created_at, "
	}
	reading := "snapshot: {" + order + `where: "status = 'PENDING'"}`
	if table.polls {
		reading += ", poll: {" + order + "}"
	}
	o.MySQL = s.server
	o.Rules = `  - {table: <database>.big, preset: none, key: "{k}", value: "{payload}", topic: ` + s.topic +
		idHeader + ", after_publish: {action: mark, retention: 168h}, " + reading + "}\n"
	s.auditSite = newAuditSite(t, o, table.polls)
	s.First = "" // or init would not look for unsent rows
	columns := key + ", k VARCHAR(20), payload VARCHAR(20), status VARCHAR(20) NOT NULL DEFAULT 'PENDING', " +
		"created_at DATETIME(6) NOT NULL DEFAULT NOW(6), published_at DATETIME(6), PRIMARY KEY (id"
	if table.partitions != "" {
		columns += ", created_at"
	}
	columns += ")"
	if table.statusIndex {
		columns += ", KEY (status, " + byStatus + ")"
	}
	s.exec("CREATE TABLE big (" + columns + ") " + table.partitions +
		"; GRANT SELECT, UPDATE, DELETE ON " + s.Database() + ".* TO <user>; GRANT PROCESS ON *.* TO <user>; " +
		"CREATE TABLE numbers (n INT PRIMARY KEY); INSERT INTO numbers " +
		"WITH RECURSIVE s(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM s WHERE n < 999) SELECT n FROM s")
	s.fillHistory()
	for i := range unsentRows {
		s.exec(s.insertion("unsent", "unsent "+strconv.Itoa(i)))
	}
	s.exec("ANALYZE TABLE big; SET GLOBAL log_output = 'TABLE', GLOBAL slow_query_log = ON, " +
		"GLOBAL long_query_time = 0, GLOBAL min_examined_row_limit = 400")
	if !table.polls {
		s.options.Args = []string{"--set=source.start=snapshot"}
	}
	return s
}

// fillHistory inserts the sent rows. Their keys ascend, which is fast, and their times do not follow random keys.
func (s *largeSite) fillHistory() {
	const atOnce = 500_000
	id, second := "NULL", fmt.Sprintf("n * 86400 DIV %d", s.rows)
	if s.randomKeys {
		id = fmt.Sprintf("LOWER(CONCAT(LPAD(HEX(n * %d), 8, '0'), LEFT(SHA2(n, 256), 24)))", (1<<32)/s.rows)
		second = "CRC32(n) % 86400"
	}
	for from := 0; from < s.rows; from += atOnce {
		s.exec(fmt.Sprintf("SET sql_log_bin = 0; INSERT INTO big SELECT %s, CONCAT('k', n), n, 'PUBLISHED', "+
			"CURDATE() - INTERVAL 4 DAY + INTERVAL %s SECOND, NOW(6) - INTERVAL 2 DAY "+
			"FROM (SELECT %d + a.n * 1000 + b.n AS n FROM numbers a, numbers b WHERE a.n < %d) x ORDER BY n",
			id, second, from, min(atOnce, s.rows-from)/1000))
	}
}

func (s *largeSite) insertion(key, value string) string {
	id := "NULL"
	if s.randomKeys {
		id = "LEFT(SHA2(UUID(), 256), 32)"
	}
	return fmt.Sprintf("INSERT INTO big (id, k, payload) VALUES (%s, '%s', '%s')", id, key, value)
}

// unsent returns the values of the rows that were unsent at the beginning, in their order.
func unsent() (values []string) {
	for i := range unsentRows {
		values = append(values, "unsent "+strconv.Itoa(i))
	}
	return values
}

func (s *largeSite) awaitUnsent() {
	s.t.Helper()
	var got []string
	sandbox.Eventually(s.t, "the unsent rows are in Kafka", func() bool {
		got = distinctValues(s.t, s.kafka, s.topic)
		return len(got) >= unsentRows
	})
	if !slices.Equal(got[:unsentRows], unsent()) {
		s.t.Errorf("Kafka has %q", got)
	}
}

func awaitEndOfSnapshot(t *testing.T, r *e2e.Relay) {
	t.Helper()
	waitStatus(t, r, "the snapshot has ended", func(st status.Status) bool {
		return st.CaughtUp && st.Snapshot == nil && st.Sink.InFlightRecords == 0
	})
}

// commands returns the commands that read the table, by name.
func (s *largeSite) commands() map[string][]string {
	table := s.Database() + ".big"
	return map[string][]string{
		"check":  {"check"},
		"verify": {"verify", "--since", "1h", "--table", table, "--from", "table"},
		"trace":  {"trace", "unsent", "--column", "k", "--table", table},
		"replay": {"replay", "--where", "k = 'unsent'", "--table", table, "--dry-run"},
		"watch":  {"watch", table, "--topics", s.topic, "--until", "0s"},
		"init":   {"init", table},
	}
}

// hideARow makes the binlog lose a row that the relay has not read, and starts a relay, which halts.
func (s *largeSite) hideARow() {
	s.t.Helper()
	s.exec(s.insertion("hidden", "hidden"))
	s.exec("FLUSH BINARY LOGS")
	sandbox.Require(s.t, s.server.PurgeAllBut(s.t.Context(), 1))
	s.relay = start(s.t, s.Site, s.options)
	waitStatus(s.t, s.relay, "it halts", func(st status.Status) bool { return st.Halt != nil })
}

// maxExamined is the bound on the rows of one statement.
const maxExamined = 101_000

// expectBounded checks and empties the slow log. The job may read the table so many times.
func (s *largeSite) expectBounded(job string, passes float64) {
	s.t.Helper()
	log := " FROM mysql.slow_log WHERE user_host LIKE '" + s.Database() + "%'"
	if s.polls && !s.statusIndex { // check warns that these read the table
		log += " AND sql_text NOT LIKE '%`sort key 0`%'"
	}
	// MySQL sometimes plans a lookup of columns as a scan of its dictionary. Those are no rows of the table.
	const ofTables = " AND sql_text NOT LIKE '%FROM information_schema.%'"
	total, err := strconv.ParseFloat(s.value("SELECT IFNULL(SUM(rows_examined), 0)"+log+ofTables), 64)
	sandbox.Require(s.t, err)
	largest := s.value("SELECT CONCAT(rows_examined, ' ', LEFT(CONVERT(sql_text USING utf8mb4), 300))" + log +
		" ORDER BY rows_examined DESC LIMIT 1")
	text, _, _ := strings.Cut(largest, " ")
	most, _ := strconv.Atoi(text) // 0 without a statement
	s.t.Logf("%s: at most %d rows in a statement, and the table %.1f times", job, most, total/float64(s.rows))
	if most > maxExamined || total > passes*float64(s.rows) {
		s.t.Errorf("%s examined %.0f rows, want at most %.0f. Its largest statement: %s",
			job, total, passes*float64(s.rows), largest)
	}
	s.exec("SET sql_log_bin = 0; TRUNCATE mysql.slow_log")
}

// A walk reads each row twice: to find the end of a window, and to search it.
const walk = 2.1

func expectBoundedStatements(t *testing.T, table largeTable) {
	t.Helper()
	table.rows = 150_000
	s := newLargeSite(t, table, e2e.SiteOptions{})
	s.run()
	s.awaitUnsent()
	s.exec(s.insertion("new", "new"))
	s.await("SELECT COUNT(*) FROM (SELECT 1 FROM big WHERE status = 'PENDING') x", "0")
	s.audited()
	stop(t, s.relay)
	s.expectBounded("run", 4*walk) // a snapshot walks twice, and retention and the review of the rules once each
	for name, args := range s.commands() {
		out, err := s.relay.Command(testContext(t), args...)
		if name == "init" && strings.Contains(out.Stdout, "table: "+s.Database()+".big") {
			out.Code = 0 // it may have questions
		}
		if err != nil || out.Code != 0 {
			t.Errorf("%s: %+v, %v", name, out, err)
		}
		s.expectBounded(name, 4*walk)
	}
	if table.polls {
		return
	}
	s.hideARow()
	s.expectBounded("a halt", 2*walk)
	_, err := s.relay.Command(testContext(t), "fix", "--yes")
	sandbox.Require(t, err)
	if !slices.Contains(distinctValues(t, s.kafka, s.topic), "hidden") {
		t.Error("fix has not published the hidden row")
	}
	s.expectBounded("fix", 8*walk)
}

func TestNoStatementReadsALargeTableWithoutIndexes(t *testing.T) {
	t.Parallel()
	expectBoundedStatements(t, largeTable{randomKeys: true})
}

//tier:slow
func TestNoStatementReadsALargeTable(t *testing.T) {
	t.Parallel()
	for _, table := range []largeTable{
		{}, {statusIndex: true}, {randomKeys: true, statusIndex: true},
		{polls: true}, {polls: true, statusIndex: true},
		{polls: true, randomKeys: true}, {polls: true, randomKeys: true, statusIndex: true},
	} {
		name := fmt.Sprintf("polls=%t,random=%t,index=%t", table.polls, table.randomKeys, table.statusIndex)
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			expectBoundedStatements(t, table)
		})
	}
}

func TestVerifyOfAPartitionReadsNoOther(t *testing.T) {
	t.Parallel()
	first := time.Now().UTC().AddDate(0, 0, -4).Truncate(24 * time.Hour)
	var hours []string
	for i := range 24 {
		end := first.Add(time.Duration(i+1) * time.Hour).Format(time.DateTime)
		hours = append(hours, fmt.Sprintf("PARTITION p%d VALUES LESS THAN (TO_SECONDS('%s'))", i, end))
	}
	partitions := "PARTITION BY RANGE (TO_SECONDS(created_at)) (" + strings.Join(hours, ", ") +
		", PARTITION rest VALUES LESS THAN MAXVALUE)"
	s := newLargeSite(t, largeTable{rows: 24_000, partitions: partitions}, e2e.SiteOptions{})
	s.run()
	s.awaitUnsent()
	stop(t, s.relay)
	s.exec("SET sql_log_bin = 0; TRUNCATE mysql.slow_log")
	commandSays(t, s.relay, 1, "rows checked: 1000\n",
		"verify", "--table", s.Database()+".big", "--partition", "p1", "--from", "table", "--strict")
	s.expectBounded("verify", 0.6)
}

// The proxy gives each session a limit far below the time of a window.
func TestASlowServerStillFinishes(t *testing.T) {
	t.Parallel()
	const rows = 20_000
	s := newLargeSite(t, largeTable{rows: rows, randomKeys: true},
		e2e.SiteOptions{SourceConfig: ", tls: {mode: disabled}"})
	proxy, err := sandbox.NewProxy(s.server.Addr())
	sandbox.Require(t, err)
	defer proxy.Close()
	proxy.Replace("max_execution_time = 5000", "max_execution_time =   50")
	s.options.Source = proxy.Addr()
	// The condition takes the server some 50 µs for each row.
	const slow = "LENGTH(SHA2(REPEAT(id, 500), 512)) > 0"
	s.options.Args = append(s.options.Args, "--set=tables.3.snapshot.where="+slow, "--set=audit.enabled=false")
	s.relay = start(t, s.Site, s.options)
	awaitEndOfSnapshot(t, s.relay)
	stop(t, s.relay)
	const timeouts = "SELECT VARIABLE_VALUE FROM performance_schema.global_status " +
		"WHERE VARIABLE_NAME = 'Max_execution_time_exceeded'"
	ofSnapshot := s.value(timeouts)
	if n := len(distinctValues(t, s.kafka, s.topic)); n != rows+unsentRows {
		t.Errorf("Kafka has %d rows", n)
	}
	commandSays(t, s.relay, 0, fmt.Sprint("delivered      ", rows+unsentRows),
		"verify", "--table", s.Database()+".big", "--from", "table", "--where", slow)
	if all := s.value(timeouts); ofSnapshot == "0" || all == ofSnapshot {
		t.Errorf("the server ended %s statements of the snapshot, and %s in all", ofSnapshot, all)
	}
}

//tier:slow
func TestASortedSnapshotSurvivesKillsAndARollback(t *testing.T) {
	t.Parallel()
	const rows, kills = 30_000, 20
	s := newLargeSite(t, largeTable{rows: rows, randomKeys: true}, e2e.SiteOptions{})
	s.exec("SET sql_log_bin = 0; UPDATE big SET created_at = DATE(created_at) + INTERVAL HOUR(created_at) HOUR")
	released, err := sandbox.ReleaseBinary(t.Context(), sandbox.LatestRelease)
	sandbox.Require(t, err)
	proxy, err := sandbox.NewProxy(s.server.Addr())
	sandbox.Require(t, err)
	defer proxy.Close()
	proxy.Delay(time.Millisecond) // so that the snapshot outlasts the kills
	o := s.options
	o.Source = proxy.Addr()
	o.Args = append(o.Args, "--set=tables.3.snapshot.where=TRUE", "--set=tables.3.snapshot.chunk=50")
	var stored int64
	for kill := range kills + 2 {
		o.Binary = map[int]string{7: released, 14: released}[kill]
		r, before := start(t, s.Site, o), stored
		sandbox.Eventually(t, "more rows are stored as done", func() bool {
			if c := checkpointOf(t, r); c != nil && c.Snapshot.Reading() {
				stored = c.Snapshot.Rows()
			}
			return stored > before+100
		})
		r.Kill()
	}
	proxy.Delay(0)
	r := start(t, s.Site, o)
	awaitEndOfSnapshot(t, r)
	stop(t, r)
	got := distinctValues(t, s.kafka, s.topic)
	var want []string
	result, err := s.DB.QueryContext(t.Context(), "SELECT payload FROM big ORDER BY created_at, id")
	sandbox.Require(t, err)
	defer result.Close()
	for result.Next() {
		var v string
		sandbox.Require(t, result.Scan(&v))
		want = append(want, v)
	}
	sandbox.Require(t, result.Err())
	if !slices.Equal(got, want) {
		t.Errorf("Kafka has %d of %d rows, or another order; the last kill came after %d", len(got), len(want), stored)
	}
}
