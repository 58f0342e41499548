package e2e_test

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/checklist"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

const (
	// agedSpan is the age of the oldest row of writeDay, so that none falls due during a test.
	agedSpan = 23 * time.Hour
	// agedPayload makes a record of about 290 bytes, which compression does not shrink.
	agedPayload = "JSON_OBJECT('order', n, 'note', HEX(RANDOM_BYTES(128)))"
	// agedBatch is the number of rows in the largest transaction.
	agedBatch = 1000
)

type agedOptions struct {
	start        string // source.start; earliest by default
	afterPublish string // the checklist's by default
	config       string // more YAML for the top level, in which <name> is the site's name
	patience     time.Duration
}

// agedSite is the checklist's setup with a history, on a MySQL server of its own. It counts what the relay and its
// commands cost the servers. Its one table is orders_outbox, as "outbox-relay schema" prints it.
//
// Write the history from old to new, and then call publish. The records get the commit times of their rows.
type agedSite struct {
	markSite

	ctx     context.Context
	server  *sandbox.MySQL
	topic   string // has three partitions
	options e2e.RelayOptions
	relay   *e2e.Relay // the last one that publish has started
	meter   meter
}

// newAgedSite returns a site without rows, whose binlog began four days ago.
func newAgedSite(t *testing.T, o agedOptions) *agedSite {
	t.Helper()
	server := sandbox.RunMySQL(t, sandbox.MySQLOptions{Args: []string{
		"--sync-binlog=0", "--innodb-flush-log-at-trx-commit=2", "--innodb-doublewrite=OFF",
		"--innodb-buffer-pool-size=256M",
	}})
	base := site(t, e2e.SiteOptions{MySQL: server, MySQLStore: true, Partitions: 3, NoTopics: true})
	ctx, cancel := context.WithTimeout(t.Context(), cmp.Or(o.patience, 10*time.Minute))
	t.Cleanup(cancel)
	s := &agedSite{markSite: markSite{base, t}, ctx: ctx, server: server, topic: base.Name + ".order"}
	sandbox.Require(t, s.CreateTopic(ctx, s.topic))

	schema, err := s.Command(ctx, "schema")
	sandbox.Require(t, err)
	s.exec("DROP TABLE orders_outbox;" + strings.ReplaceAll(schema.Stdout, "outbox_events", "orders_outbox"))
	s.exec("GRANT SELECT, UPDATE, DELETE ON orders_outbox TO <user>")
	s.exec(fmt.Sprintf(`CREATE TABLE numbers (n INT PRIMARY KEY); INSERT INTO numbers
WITH RECURSIVE up(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM up WHERE n < %d) SELECT n FROM up`, agedBatch))
	reset := server.ResetSQL()
	s.execAged(4*24*time.Hour, reset)

	s.options.Config = fmt.Sprintf(`name: %s
source: {address: %q, user: %s, password: relay, start: %s, heartbeat: 1s, tls: {mode: disabled}}
tables:
  - {table: %[3]s.orders_outbox, preset: outbox, topic: "%[1]s.{aggregate_type}", after_publish: {%[5]s}}
kafka: {brokers: [%q]}
checkpoint: {store: mysql}
audit: {enabled: true, delay: 2s}
limits: {spool_dir: %q}
http: {address: "127.0.0.1:0"}
%s
`, s.Name, s.meter.mysql(t, server.Addr()), s.Database(), cmp.Or(o.start, "earliest"),
		cmp.Or(o.afterPublish, checklist.Cleanup(checklist.Retention)),
		s.meter.kafka(t, sandbox.SharedKafka(t).Addrs()[0]), s.Dir, strings.ReplaceAll(o.config, "<name>", s.Name))
	return s
}

// agedSQL returns SQL that runs statements as if that had been some time ago.
func agedSQL(age time.Duration, statements string) string {
	at := time.Now().Add(-age).UnixMicro()
	return fmt.Sprintf("SET timestamp = %d.%06d, original_commit_timestamp = %d; %s;", at/1e6, at%1e6, at, statements)
}

// agedInsert returns an INSERT of at most agedBatch rows, each with a key of its own. payload is SQL.
func agedInsert(rows int, payload string) string {
	return fmt.Sprintf(`INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key)
SELECT 'order', UUID_SHORT(), 'Placed', %s, UUID_SHORT() FROM numbers WHERE n <= %d`, payload, rows)
}

// execAged runs one transaction as if that had been some time ago.
func (s *agedSite) execAged(age time.Duration, statements string) {
	s.t.Helper()
	s.exec(agedSQL(age, statements))
}

// write spreads rows evenly from one age to a lower one, in transactions that are at most five minutes apart. Each hour
// begins a binlog file. The ids have gaps.
func (s *agedSite) write(rows int, from, to time.Duration) {
	s.t.Helper()
	transactions := min(rows, max(rows/agedBatch, int((from-to)/(5*time.Minute)))+1)
	step := (from - to) / time.Duration(transactions)

	var script strings.Builder
	for i := range transactions {
		age := from - step*time.Duration(i)
		if age/time.Hour != (age+step)/time.Hour {
			script.WriteString(agedSQL(age, "FLUSH BINARY LOGS"))
		}
		script.WriteString(agedSQL(age, agedInsert(rows*(i+1)/transactions-rows*i/transactions, agedPayload)))
	}
	sandbox.Require(s.t, s.ExecMany(s.ctx, script.String()))
}

// writeOlder writes the rows of the day before, which only the binlog still has. Call it first.
func (s *agedSite) writeOlder(rows int) {
	s.t.Helper()
	s.write(rows, 2*checklist.Retention, checklist.Retention+time.Hour)
	next := s.number("SELECT MAX(id) + 1 FROM orders_outbox")
	s.exec(fmt.Sprint("SET sql_log_bin = 0; TRUNCATE orders_outbox; ALTER TABLE orders_outbox AUTO_INCREMENT = ", next))
}

// writeDay writes the rows of the last agedSpan.
func (s *agedSite) writeDay(rows int) {
	s.t.Helper()
	s.write(rows, agedSpan, 0)
}

// rowAged returns a column of the oldest row that is younger than an age.
func (s *agedSite) rowAged(age time.Duration, column string) string {
	s.t.Helper()
	return s.value(fmt.Sprintf("SELECT %s FROM orders_outbox WHERE created_at > NOW() - INTERVAL %d SECOND "+
		"ORDER BY id LIMIT 1", column, age/time.Second))
}

func (s *agedSite) number(query string) int64 {
	s.t.Helper()
	n, err := strconv.ParseInt(cmp.Or(s.value(query), "0"), 10, 64)
	sandbox.Require(s.t, err)
	return n
}

// publish starts a relay, and waits until it has published all rows and the audit has passed them. At a first
// start the audit reads none of the history.
func (s *agedSite) publish(args ...string) {
	s.t.Helper()
	s.relay = start(s.t, s.Site, e2e.RelayOptions{Config: s.options.Config, Args: args})
	sandbox.Require(s.t, s.relay.WaitStatus(s.ctx, "all is published", func(st status.Status) bool {
		return st.CaughtUp && st.Snapshot == nil
	}))

	stored := time.Now().Add(time.Second) // checkpoint.interval
	sandbox.Require(s.t, s.relay.WaitStatus(s.ctx, "all is audited", func(st status.Status) bool {
		return st.Audit != nil && st.Audit.Through.After(stored)
	}))
}

// agedCost is what some work has cost. It includes what a running relay did meanwhile.
type agedCost struct {
	fetched, produced int64 // bytes from and to Kafka
	dumped, selected  int64 // bytes from MySQL: of its binlog, and of all else
	logged            int64 // bytes by which the binlog grew
	examined, logins  int64 // rows and connections in MySQL

	// Only run sets these.
	disk int64 // the most bytes that were seen in temporary files; 0 without /proc
	cpu  time.Duration
}

// total returns the cost since the site was made. So produced is the size of the topics, and logged that of the binlog.
func (s *agedSite) total() agedCost {
	s.t.Helper()
	m := &s.meter
	c := agedCost{
		fetched: m.fetched.Load(), produced: m.produced.Load(), dumped: m.dumped.Load(), selected: m.selected.Load(),
		logins: m.logins.Load(),
		examined: s.number("SELECT SUM(sum_rows_examined) " +
			"FROM performance_schema.events_statements_summary_by_user_by_event_name WHERE user = DATABASE()"),
	}

	files, err := filepath.Glob(s.value("SELECT @@log_bin_basename") + ".[0-9]*")
	sandbox.Require(s.t, err)
	c.logged = sizeOfFiles(files)
	return c
}

// cost measures some work.
func (s *agedSite) cost(work func()) agedCost {
	s.t.Helper()
	a := s.total()
	work()
	b := s.total()
	return agedCost{
		fetched: b.fetched - a.fetched, produced: b.produced - a.produced, dumped: b.dumped - a.dumped,
		selected: b.selected - a.selected, logged: b.logged - a.logged, examined: b.examined - a.examined,
		logins: b.logins - a.logins,
	}
}

// run measures a command, which must exit with a code. The relay may have been stopped.
func (s *agedSite) run(code int, args ...string) (agedCost, e2e.Output) {
	s.t.Helper()
	cmd, err := s.relay.Prepare(s.ctx, args...)
	sandbox.Require(s.t, err)
	var stdout, stderr strings.Builder
	cmd.Stdout, cmd.Stderr = &stdout, &stderr

	var disk int64
	c := s.cost(func() {
		sandbox.Require(s.t, cmd.Start())
		running, exited := context.WithCancel(context.Background())
		go func() {
			_ = cmd.Wait() // the exit code is checked
			exited()
		}()
		_ = sandbox.Poll(running, func() (bool, error) {
			disk = max(disk, spooledBy(cmd.Process.Pid))
			return false, nil
		})
	})
	c.disk, c.cpu = disk, cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime()

	out := e2e.Output{Stdout: stdout.String(), Stderr: stderr.String(), Code: cmd.ProcessState.ExitCode()}
	if out.Code != code {
		s.t.Errorf("%q: got %+v, want exit code %d", args, out, code)
	}
	return c, out
}

// atMost checks a count, and logs it.
func (s *agedSite) atMost(what string, got, limit int64) {
	s.t.Helper()
	if got > limit {
		s.t.Errorf("%s: %d, want at most %d", what, got, limit)
	} else {
		s.t.Logf("%s: %d of at most %d", what, got, limit)
	}
}

// spooledBy returns the size of a process's temporary files. They are unlinked, so only /proc shows them.
func spooledBy(pid int) int64 {
	open, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	var spools []string
	for _, link := range open {
		if target, _ := os.Readlink(link); strings.HasSuffix(target, "(deleted)") {
			spools = append(spools, link)
		}
	}
	return sizeOfFiles(spools)
}

// sizeOfFiles leaves out the files that are gone.
func sizeOfFiles(paths []string) (total int64) {
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil {
			total += info.Size()
		}
	}
	return total
}
