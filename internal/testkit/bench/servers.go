package main

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"

	"outbox-relay/internal/testkit/sandbox"
)

// account is the sandbox's account for relays: name and password.
const account = "relay"

// servers are the two real servers that a benchmark uses, and a folder of its own. State is what another process needs to use them too.
type servers struct {
	State
	mysql *sandbox.MySQL // nil when another process keeps them
	peers []*servers     // further MySQL servers, see join
	first int            // id of the first outbox row, less 1
	dir   string

	link *link // nil without a distance

	records string // topic with all records of the backlog, for the limit of publishing
	history string // topic with the columns that Debezium knows
	connect string // URL of the Kafka Connect that was started last
}

// State names running servers and the backlog on them.
type State struct {
	MySQL     string // host:port
	RootDSN   string
	Brokers   []string
	TLSBroker string // host:port of the same broker with TLS
	BrokerPEM string // file of its certificate
	Pids      []int  // of MySQL and Kafka
	DataDir   string
	Start     string // GTID set before the backlog
	Workload  workload
}

// bulkArgs let MySQL write a backlog fast. They change nothing about how it sends a binlog.
var bulkArgs = []string{"--sync-binlog=0", "--innodb-flush-log-at-trx-commit=0", "--innodb-buffer-pool-size=256M", "--innodb-redo-log-capacity=512M", "--innodb-doublewrite=OFF"}

// The recorded figures were measured with these settings, which are not the vendors' defaults.
var (
	recordedArgs     = []string{"--binlog-row-metadata=FULL"}
	brokerProperties = map[string]string{
		"auto.create.topics.enable": "false", "broker.session.timeout.ms": "6000", "broker.heartbeat.interval.ms": "500",
	}
)

func say(text string) { fmt.Fprintln(os.Stderr, "bench: "+text) }

// broker is the Kafka of all benchmarks of a run: it takes minutes until it is warm.
type broker struct {
	kafka *sandbox.Kafka
	dir   string // of its certificate
	// replication, if not zero, makes it three brokers whose followers fetch only this often.
	replication time.Duration
}

const (
	tlsListener     = "TLS"
	distantListener = "DISTANT" // also has TLS, and is behind a proxy
	brokerPEM       = "broker.pem"
)

// start starts it the first time.
func (b *broker) start(ctx context.Context) (err error) {
	if b.kafka != nil {
		return nil
	}
	if b.dir, err = os.MkdirTemp("", "outbox-relay-bench-*"); err != nil {
		return err
	}
	certificate := &sandbox.Certificate{Bundle: filepath.Join(b.dir, brokerPEM)}
	if err := writeCertificate(certificate.Bundle); err != nil {
		return err
	}
	o := sandbox.KafkaOptions{
		Benchmark: true, Properties: maps.Clone(brokerProperties), Progress: say,
		Listeners: map[string]sandbox.KafkaListener{
			tlsListener:     {Certificate: certificate},
			distantListener: {Certificate: certificate, Proxied: true},
		},
	}
	if b.replication > 0 {
		o.Brokers = 3
		o.Properties["replica.fetch.min.bytes"] = "1000000" // never reached, so each fetch waits for its whole time
		o.Properties["replica.fetch.wait.max.ms"] = fmt.Sprint(b.replication.Milliseconds())
	}
	b.kafka, err = sandbox.StartKafka(ctx, o)
	return err
}

// Close ends it, if it was started.
func (b *broker) Close() (err error) {
	if b.kafka != nil {
		err = b.kafka.Close()
	}
	return errors.Join(err, os.RemoveAll(b.dir))
}

// startServers starts MySQL for measurements, which the caller closes; Kafka is b's, none if that is nil.
func startServers(ctx context.Context, b *broker, mysqlArgs ...string) (*servers, error) {
	return startServersWith(ctx, b, sandbox.MySQLOptions{Args: slices.Concat(recordedArgs, bulkArgs, mysqlArgs)})
}

// startServersWith is startServers without the settings that make MySQL write fast.
func startServersWith(ctx context.Context, b *broker, o sandbox.MySQLOptions) (*servers, error) {
	s := &servers{}
	var err error
	if s.dir, err = os.MkdirTemp("", "outbox-relay-bench-*"); err != nil {
		return nil, err
	}
	o.Progress = say
	if s.mysql, err = sandbox.StartMySQL(ctx, o); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	for _, privileges := range []string{"UPDATE, DELETE ON " + database + ".*", "SESSION_VARIABLES_ADMIN ON *.*"} {
		if err := s.mysql.Exec(ctx, "GRANT "+privileges+" TO "+account); err != nil { // for after_publish
			return nil, errors.Join(err, s.Close())
		}
	}
	s.MySQL, s.RootDSN, s.DataDir, s.Pids = s.mysql.Addr(), s.mysql.RootDSN(""), s.mysql.DataDir(), []int{s.mysql.Pid()}
	if b == nil {
		return s, nil
	}
	if err := b.start(ctx); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	s.Brokers = b.kafka.Addrs()
	for id := range s.Brokers {
		s.Pids = append(s.Pids, b.kafka.Broker(id+1).Pid())
	}
	s.TLSBroker, s.BrokerPEM = b.kafka.ListenerAddrs(tlsListener)[0], filepath.Join(b.dir, brokerPEM)
	return s, nil
}

// join starts one more MySQL server, which gets the same backlogs from now on and is closed with s.
func (s *servers) join(ctx context.Context) error {
	p, err := startServers(ctx, nil)
	if err != nil {
		return err
	}
	s.peers, s.Pids = append(s.peers, p), append(s.Pids, p.Pids...)
	p.first = len(s.peers) * idsOfServer
	return nil
}

// loadServers uses the servers of a file that serve has written.
func loadServers(path string) (*servers, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	s := &servers{}
	if err := json.Unmarshal(text, &s.State); err != nil {
		return nil, fmt.Errorf("reading %s: %w", path, err)
	}
	s.dir, err = os.MkdirTemp("", "outbox-relay-bench-*")
	return s, err
}

// compiled is the processor time that the compilers of the servers' Java have taken so far.
func (s *servers) compiled() (sum time.Duration) {
	for _, pid := range s.Pids {
		names, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/comm", pid)) // the pattern is right
		for _, name := range names {
			text, _ := os.ReadFile(name)
			if !bytes.HasPrefix(text, []byte("C1 Compiler")) && !bytes.HasPrefix(text, []byte("C2 Compiler")) {
				continue
			}
			if d, err := cpuOf(filepath.Join(filepath.Dir(name), "stat")); err == nil {
				sum += d
			}
		}
	}
	return sum
}

// untilCompiled repeats a load until Kafka, and c if it is Java, have compiled most of their code, or for two minutes.
// Their compilers would otherwise take half of the machine from whoever is measured first. c may be nil.
func (s *servers) untilCompiled(c *child, load func() error) error {
	const most, little = 2 * time.Minute, 0.1 // cores
	java := &servers{Pids: s.Pids}
	if c != nil {
		java.Pids = append([]int{c.process.Pid()}, s.Pids...)
	}

	for first := time.Now(); time.Since(first) < most; {
		began, before := time.Now(), java.compiled()
		if err := load(); err != nil {
			return err
		}

		cores := (java.compiled() - before).Seconds() / time.Since(began).Seconds()
		say(fmt.Sprintf("warming up: Java's compilers kept %.2f cores busy", cores))
		if cores < little {
			break
		}
	}
	return nil
}

// rest blocks until the servers have next to nothing to do, for half a minute at most: deleted topics, purged rows and methods that are being compiled are
// work of what ran before.
func (s *servers) rest(ctx context.Context) error {
	const (
		window = 400 * time.Millisecond
		little = 0.05 // cores
		most   = 75   // windows
	)
	used := func() (sum time.Duration, err error) {
		for _, pid := range s.Pids {
			d, err := processCPU(pid)
			if err != nil {
				return 0, err
			}
			sum += d
		}
		return sum, nil
	}
	before, err := used()
	if err != nil {
		return err
	}
	for range most {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(window):
		}
		now, err := used()
		if err != nil {
			return err
		}
		if (now - before).Seconds() < little*window.Seconds() {
			return nil
		}
		before = now
	}
	say("the servers do not come to rest")
	return nil
}

// Close ends the MySQL that this process started and removes its folder.
func (s *servers) Close() error {
	var all []error
	for _, p := range s.peers {
		all = append(all, p.Close())
	}
	if s.link != nil {
		all = append(all, s.link.mysql.Close())
	}
	if s.mysql != nil {
		all = append(all, s.mysql.Close())
	}
	return errors.Join(append(all, os.RemoveAll(s.dir))...)
}

// open gives a pool of the account with all rights whose texts may hold several statements.
func (s *servers) open() (*sql.DB, error) { return s.openAt("") }

// openAt is open through another address, such as a proxy's. Without an address it connects directly.
func (s *servers) openAt(address string) (*sql.DB, error) {
	c, err := mysql.ParseDSN(s.RootDSN)
	if err != nil {
		return nil, err
	}
	if address != "" {
		c.Net, c.Addr = "tcp", address
	}
	c.MultiStatements, c.Logger = true, &mysql.NopLogger{}
	connector, err := mysql.NewConnector(c)
	if err != nil {
		return nil, err
	}
	db := sql.OpenDB(connector)
	db.SetMaxIdleConns(writers)
	return db, nil
}

// backlog creates the tables, calls prepare unless it is nil, and writes the workload. Start is the position before it.
func (s *servers) backlog(ctx context.Context, w workload, prepare func(context.Context, *servers) error) error {
	db, err := s.open()
	if err != nil {
		return err
	}
	defer db.Close()
	if err := createTables(ctx, db); err != nil {
		return err
	}
	if err := s.moreTables(ctx, db, w); err != nil {
		return err
	}
	if w.UUIDs {
		const withUUIDs = " MODIFY id CHAR(36) NOT NULL, ADD seq BIGINT UNSIGNED AUTO_INCREMENT UNIQUE"
		if _, err := db.ExecContext(ctx, "ALTER TABLE "+database+"."+outboxName(0)+withUUIDs); err != nil {
			return err
		}
	}
	s.Workload = w
	if prepare != nil {
		if err := prepare(ctx, s); err != nil {
			return err
		}
	}
	if _, err := db.ExecContext(ctx, "FLUSH BINARY LOGS"); err != nil { // the search for the start passes over no other backlog
		return err
	}
	if s.Start, err = executed(ctx, db); err != nil {
		return err
	}
	say("writing " + w.String())
	if err := w.write(ctx, s.open); err != nil {
		return err
	}
	for _, p := range s.peers {
		if err := p.backlog(ctx, w, nil); err != nil {
			return err
		}
	}
	return nil
}

// Ids of outbox rows are apart by server and by table, so that no two records of a topic have the same.
const (
	idsOfServer = 1_000_000_000_000
	idsOfTable  = 1_000_000_000
)

// moreTables makes the outbox tables of a workload that has several, and lets ids begin where they should.
func (s *servers) moreTables(ctx context.Context, db *sql.DB, w workload) error {
	for i := range max(w.Tables, 1) {
		name := database + "." + outboxName(i)
		if i > 0 {
			if _, err := db.ExecContext(ctx, "CREATE TABLE "+name+" LIKE "+database+"."+outboxName(0)); err != nil {
				return err
			}
		}
		if first := s.first + i*idsOfTable; first > 0 {
			if _, err := db.ExecContext(ctx, fmt.Sprintf("ALTER TABLE %s AUTO_INCREMENT = %d", name, first+1)); err != nil {
				return err
			}
		}
	}
	return nil
}

// executed gives the server's GTID set in one line.
func executed(ctx context.Context, db *sql.DB) (string, error) {
	var set string
	if err := db.QueryRowContext(ctx, "SELECT @@global.gtid_executed").Scan(&set); err != nil {
		return "", fmt.Errorf("asking for the GTID set: %w", err)
	}
	return strings.ReplaceAll(set, "\n", ""), nil
}

// save writes the state for loadServers.
func (s *servers) save(path string) error {
	text, err := json.MarshalIndent(s.State, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644)
}
