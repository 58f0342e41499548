package verify_test

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// setup describes a system. Its texts continue sections of the configuration; $DB, $TOPIC and $MYSQL are replaced.
type setup struct {
	mysql              *sandbox.MySQL
	topicConfigs       map[string]string
	rule, table        string
	source, kafka, top string
}

// system is a table called outbox, a topic with one partition, and the configuration of a relay.
type system struct {
	*testing.T
	setup

	conn                 *sql.Conn
	broker               *sandbox.Kafka
	database, topic, dir string
}

const outboxColumns = `(id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY,
	aggregate_type VARCHAR(20) NOT NULL DEFAULT 'order', aggregate_id VARCHAR(20),
	event_type VARCHAR(20) NOT NULL DEFAULT 'Created', payload JSON,
	status ENUM('PENDING', 'PROCESSING', 'PUBLISHED', 'FAILED') NOT NULL DEFAULT 'PENDING',
	created_at DATETIME(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6),
	updated_at DATETIME(6) NULL ON UPDATE CURRENT_TIMESTAMP(6))`

const defaultRule = "topic: $TOPIC"

func newSystem(t *testing.T, o setup) *system {
	if o.mysql == nil {
		o.mysql = sandbox.SharedMySQL(t)
	}
	if o.rule == "" {
		o.rule = defaultRule
	}
	if o.table == "" {
		o.table = "outbox"
	}
	s := &system{T: t, setup: o, broker: sandbox.SharedKafka(t), database: o.mysql.NewDatabase(t), dir: t.TempDir()}
	s.topic = s.broker.NewTopic(t, 1, o.topicConfigs)
	var err error
	s.conn, err = o.mysql.DB(t, s.database).Conn(context.Background())
	s.must(err)
	t.Cleanup(func() { s.conn.Close() })
	s.sql("CREATE TABLE outbox " + outboxColumns)
	return s
}

// started returns a system whose relay has a checkpoint.
func started(t *testing.T, o setup) *system {
	s := newSystem(t, o)
	s.relay()
	return s
}

func (s *system) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *system) equal(what string, got, want any) {
	s.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		s.Fatalf("%s (-want +got):\n%s", what, diff)
	}
}

func (s *system) sql(statements ...string) {
	s.Helper()
	for _, statement := range statements {
		_, err := s.conn.ExecContext(s.Context(), statement)
		s.must(err)
	}
}

// insert writes a row whose payload is its id.
func (s *system) insert(id int, key string) {
	s.Helper()
	s.sql(fmt.Sprintf(`INSERT INTO outbox (id, aggregate_id, payload) VALUES (%d, NULLIF('%s', ''), '%[1]d')`, id, key))
}

// insertUnlogged is insert without the binlog.
func (s *system) insertUnlogged(id int, key string) {
	s.sql("SET sql_log_bin = 0")
	s.insert(id, key)
	s.sql("SET sql_log_bin = 1")
}

func (s *system) command(args ...string) *exec.Cmd {
	binary, err := sandbox.Relay(s.Context(), sandbox.Build{})
	s.must(err)
	address := "address: $MYSQL,"
	if strings.HasPrefix(s.top, "sources:") {
		address = ""
	}
	// The tests lose rows on purpose, and it is verify that must find them.
	top := s.top
	if !strings.Contains(top, "audit:") {
		top += "\naudit: {enabled: false}"
	}
	config := fmt.Sprintf(`name: r%s
source: {%s user: root, start: latest, heartbeat: 1s%s}
tables: [{table: "$DB.%s", %s}]
kafka: {brokers: [%q]%s}
http: {address: "127.0.0.1:0"}
%s`, s.database[len(s.database)-8:], address, s.source, s.table, s.rule, s.broker.Addrs()[0], s.kafka, top)
	f, err := os.CreateTemp(s.dir, "*.yaml")
	s.must(err)
	defer f.Close()
	names := strings.NewReplacer("$DB", s.database, "$TOPIC", s.topic, "$MYSQL", strconv.Quote(s.mysql.Addr()))
	_, err = names.WriteString(f, config)
	s.must(err)
	cmd := exec.CommandContext(s.Context(), binary, append(args, "--config", f.Name())...)
	cmd.Dir, cmd.Env = s.dir, []string{}
	return cmd
}

func (s *system) run(code int, args ...string) (stdout, stderr string) {
	s.Helper()
	var out, errOut bytes.Buffer
	cmd := s.command(args...)
	cmd.Stdout, cmd.Stderr = &out, &errOut
	if err := cmd.Run(); cmd.ProcessState.ExitCode() != code {
		s.Fatalf("%q: %v, want exit code %d\n%.5000s%s", args, err, code, &out, &errOut)
	}
	return out.String(), errOut.String()
}

// prints runs a command and demands a text in its output.
func (s *system) prints(code int, want string, args ...string) {
	s.Helper()
	if stdout, stderr := s.run(code, args...); !strings.Contains(stdout+stderr, want) {
		s.Fatalf("%q does not print %q:\n%s%s", args, want, stdout, stderr)
	}
}

// relay publishes all rows and stops.
func (s *system) relay() {
	s.Helper()
	s.run(0, "run", "--until-caught-up")
}

// relayUntilMarked runs the relay until no row is pending.
func (s *system) relayUntilMarked() {
	defer sandbox.RunDaemon(s, s.command("run")).Stop(s.Context())
	ctx, cancel := context.WithTimeout(s.Context(), 3*time.Minute)
	defer cancel()
	s.must(sandbox.Poll(ctx, func() (done bool, err error) {
		err = s.conn.QueryRowContext(ctx, "SELECT COUNT(*) = 0 FROM outbox WHERE status + 0 < 3").Scan(&done)
		return done, err
	}))
}

// purgeBinlogs removes every transaction from the binlogs.
func (s *system) purgeBinlogs() {
	s.must(sandbox.Poll(s.Context(), func() (purged bool, err error) {
		s.sql("FLUSH BINARY LOGS", "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY")
		err = s.conn.QueryRowContext(s.Context(), "SELECT @@global.gtid_purged = @@global.gtid_executed").Scan(&purged)
		return purged, err
	}))
}

func (s *system) checkpointPath() string { return filepath.Join(s.dir, "outbox-relay.checkpoint") }

type report struct {
	Rows, Duplicates, Repaired int
	Counts                     map[string]int
	Findings                   []struct {
		Status, ID string
		Record     *verify.Location
	}
}

// summary returns the number of delivered rows, and the id and status of each listed one.
func (r report) summary() string {
	text := fmt.Sprint(r.Counts["delivered"], " delivered")
	for _, f := range r.Findings {
		if f.Status != "duplicate" { // such a row is delivered, and r.Duplicates counts its extra records
			text += ", " + f.ID + ":" + f.Status
		}
	}
	return text
}

func (s *system) verify(code int, want string, args ...string) (r report) {
	s.Helper()
	out, stderr := s.run(code, append([]string{"verify", "--json", "--all"}, args...)...)
	if json.Unmarshal([]byte(out), &r) != nil || r.summary() != want {
		s.Fatalf("verify %q found %q, want %q:\n%s", args, r.summary(), want, out+stderr)
	}
	return r
}

func (s *system) records(topic string) (all []relaytest.Message) {
	o := relaytest.ConsumeOptions{Brokers: s.broker.Addrs(), Topics: []string{topic}, ReadCommitted: true}
	s.must(relaytest.Consume(s.Context(), o, func(m relaytest.Message) error {
		m.Headers = slices.Clone(m.Headers) // Consume reuses the slice
		all = append(all, m)
		return nil
	}))
	return all
}

// contents returns a topic's records as key=value.
func (s *system) contents(topic string) string {
	var pairs []string
	for _, m := range s.records(topic) {
		pairs = append(pairs, string(m.Key)+"="+string(m.Value))
	}
	return strings.Join(pairs, " ")
}
