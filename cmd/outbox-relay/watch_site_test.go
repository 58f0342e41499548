package main

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/google/go-cmp/cmp"

	"outbox-relay/internal/adopt/watch"
	"outbox-relay/internal/testkit/sandbox"
)

// watchSite is a table and a topic, between which a test plays the other relay.
type watchSite struct {
	*site

	m        *sandbox.MySQL
	k        *sandbox.Kafka
	table    string
	topic    string
	producer sarama.SyncProducer
	since    time.Time
	// reader has only SELECT, and replica may also read the binlog.
	reader, replica string
	withoutIDs      bool // the records have no header
}

const (
	watchedColumns = "id BIGINT AUTO_INCREMENT PRIMARY KEY, aggregate_type VARCHAR(64) DEFAULT 'order', " +
		"aggregate_id VARCHAR(64), payload JSON, created_at DATETIME(6) DEFAULT CURRENT_TIMESTAMP(6)"
	watchedStatus = ", status VARCHAR(16) NOT NULL DEFAULT 'NEW', KEY (status, id)"
)

func newWatchSite(t *testing.T, m *sandbox.MySQL, k *sandbox.Kafka, columns string) *watchSite {
	t.Helper()
	db := m.NewDatabase(t)
	s := &watchSite{
		site: &site{t: t, dir: t.TempDir(), http: sandbox.ReserveAddr(t)}, m: m, k: k,
		table: db + ".outbox", topic: k.NewTopic(t, 3, nil), since: time.Now().Add(-time.Second),
		reader: "r" + db[max(len(db)-30, 0):], replica: "b" + db[max(len(db)-30, 0):],
	}
	mysqlExec(t, m, "CREATE TABLE "+s.table+" ("+columns+")")
	for _, user := range []string{s.reader, s.replica} {
		mysqlExec(t, m, "CREATE USER "+user+" IDENTIFIED BY 'watching'", "GRANT SELECT ON "+s.table+" TO "+user)
	}
	mysqlExec(t, m, "GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO "+s.replica)
	conf := sarama.NewConfig()
	conf.Producer.Return.Successes, conf.Net.MaxOpenRequests = true, 1
	var err error
	s.producer, err = sarama.NewSyncProducer(k.Addrs(), conf)
	sandbox.Require(t, err)
	t.Cleanup(func() { s.producer.Close() })
	return s
}

// watchedEvent returns the key and the payload of a row of insert.
func watchedEvent(id int) (key, payload string) {
	return fmt.Sprint("order-", id%5), fmt.Sprintf(`{"total":"%d.50"}`, id)
}

func (s *watchSite) insert(ids ...int) {
	var values []string
	for _, id := range ids {
		key, payload := watchedEvent(id)
		values = append(values, fmt.Sprintf("(%d, '%s', '%s')", id, key, payload))
	}
	s.sql("INSERT INTO %s (id, aggregate_id, payload) VALUES " + strings.Join(values, ", "))
}

// sql runs statements in which %s stands for the table.
func (s *watchSite) sql(statements ...string) {
	s.t.Helper()
	for i := range statements {
		statements[i] = strings.ReplaceAll(statements[i], "%s", s.table)
	}
	mysqlExec(s.t, s.m, statements...)
}

func (s *watchSite) message(id any, key, value string) *sarama.ProducerMessage {
	m := &sarama.ProducerMessage{Topic: s.topic, Key: sarama.StringEncoder(key), Value: sarama.StringEncoder(value)}
	if id != nil && !s.withoutIDs {
		m.Headers = []sarama.RecordHeader{{Key: []byte("id"), Value: fmt.Append(nil, id)}}
	}
	return m
}

func (s *watchSite) send(messages ...*sarama.ProducerMessage) {
	s.t.Helper()
	sandbox.Require(s.t, s.producer.SendMessages(messages))
}

// publish sends the records of rows of insert.
func (s *watchSite) publish(ids ...int) {
	var messages []*sarama.ProducerMessage
	for _, id := range ids {
		key, payload := watchedEvent(id)
		messages = append(messages, s.message(id, key, payload))
	}
	s.send(messages...)
}

// idsBetween returns first to last without some.
func idsBetween(first, last int, without ...int) (ids []int) {
	for id := first; id <= last; id++ {
		if !slices.Contains(without, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// command returns the arguments of a watch for which every row is overdue. Later flags replace earlier ones.
func (s *watchSite) command(user string, flags ...string) []string {
	if !slices.Contains(flags, "--topics") {
		flags = append(flags, "--topics", s.topic)
	}
	return append([]string{
		"watch", s.table, "--mysql", "mysql://" + user + "@" + s.m.Addr(), "--brokers", s.k.Addrs()[0],
		"--set", "source.password_file=" + s.write("password", "watching"), "--late", "1ms",
		"--since", s.since.Format(time.RFC3339),
	}, flags...)
}

// watchResult is the JSON of watch.
type watchResult struct {
	watch.Report

	ID        struct{ Column, Record string }
	ByContent bool `json:"by_content"`
	Findings  []watch.Finding
}

// ids returns those of the findings of a kind. Rows that have arrived late are left out.
func (r *watchResult) ids(kind watch.Kind) (ids []string) {
	for _, f := range r.Findings {
		if f.Kind == kind && (kind != watch.Late || f.Record == nil) {
			ids = append(ids, f.ID)
		}
	}
	return slices.Sorted(slices.Values(ids))
}

func parseWatch(t *testing.T, line string) *watchResult {
	t.Helper()
	var r watchResult
	if err := json.Unmarshal([]byte(line), &r); err != nil {
		t.Fatalf("%v: %s", err, line)
	}
	return &r
}

// finish waits for a watch with --json.
func (s *watchSite) finish(c *child, code int) *watchResult {
	s.t.Helper()
	got, err := c.WaitExit(s.t.Context())
	if err != nil || got != code {
		s.t.Fatalf("exit code %d, want %d: %v\n%.5000s\n%s", got, code, err, c.out.String(), c.err.String())
	}
	return parseWatch(s.t, c.out.String())
}

// findings are ids by kind.
type findings map[watch.Kind][]string

// want runs watch, and compares all that it names.
func (s *watchSite) want(code int, user string, want findings, flags ...string) *watchResult {
	s.t.Helper()
	r := s.finish(s.start(s.command(user, append(flags, "--json")...)...), code)
	s.compare(r, want)
	return r
}

func (s *watchSite) compare(r *watchResult, want findings) {
	s.t.Helper()
	for _, kind := range []watch.Kind{watch.Missing, watch.Reordered, watch.Unknown, watch.Late, watch.Repeated} {
		if diff := cmp.Diff(slices.Sorted(slices.Values(want[kind])), r.ids(kind)); diff != "" {
			s.t.Errorf("%s rows, -want +got:\n%.3000s\n%.3000s", kind, diff, fmt.Sprintf("%+v", r))
		}
	}
}
