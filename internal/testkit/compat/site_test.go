package compat

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// site is a database, two topics and a configuration. The relay is named after the database.
type site struct {
	t                      *testing.T
	mysql                  *sandbox.MySQL
	dir, name, topic, dead string
}

func newSite(t *testing.T, moreColumns ...string) *site {
	t.Helper()
	return newSiteOn(t, sandbox.SharedMySQL(t), moreColumns...)
}

// mysqlForEveryRelease starts a server for a parallel test in which release ad8ce14 reads rows. That release can halt
// on the shared server, because it mistakes an ALTER of another database's outbox table for a change of its own table.
func mysqlForEveryRelease(t *testing.T) *sandbox.MySQL {
	t.Helper()
	return sandbox.RunMySQL(t, sandbox.MySQLOptions{})
}

func newSiteOn(t *testing.T, m *sandbox.MySQL, moreColumns ...string) *site {
	t.Helper()
	k := sandbox.SharedKafka(t)
	s := &site{t: t, mysql: m, dir: t.TempDir(), name: m.NewDatabase(t), dead: k.NewTopic(t, 1, nil)}
	s.topic = k.NewTopic(t, 1, nil)
	s.sql(`CREATE TABLE outbox (id INT AUTO_INCREMENT PRIMARY KEY, aggregate_type VARCHAR(64) DEFAULT 'order',
		aggregate_id VARCHAR(64), event_type VARCHAR(64), payload JSON` + strings.Join(moreColumns, "") + ")")
	text := fmt.Sprintf(`name: %.48[1]s
source: {address: %[2]q, user: relay, password: relay, start: snapshot, heartbeat: 1s}
kafka: {brokers: [%[3]q]}
http: {address: "127.0.0.1:0"}
poison: {policy: dead_letter, topic: %[4]s}
tables:
  - {table: %[1]s.outbox, topic: %[5]s, when: {event_type: Placed}, otherwise: ignore}
  - {table: %[1]s.outbox, topic: %[5]s, when: {event_type: Strict}, poison: {policy: halt}}
`, s.name, m.Addr(), k.Addrs()[0], s.dead, s.topic)
	must(t, os.WriteFile(filepath.Join(s.dir, "outbox-relay.yaml"), []byte(text), 0o600))
	return s
}

// newMarkingSite returns a site whose relay marks the rows that it has published.
func newMarkingSite(t *testing.T, mode string) *site {
	t.Helper()
	s := newSite(t, ", status VARCHAR(16) NOT NULL DEFAULT 'PENDING', KEY (status)",
		", created_at TIMESTAMP(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6)")
	text := fmt.Sprintf(`name: %.48[1]s
source: {address: %[2]q, user: root, start: snapshot, heartbeat: 1s, mode: %[3]s}
kafka: {brokers: [%[4]q]}
http: {address: "127.0.0.1:0"}
tables: [{table: %[1]s.outbox, topic: %[5]s, after_publish: {action: mark}}]
`, s.name, sandbox.SharedMySQL(t).Addr(), mode, sandbox.SharedKafka(t).Addrs()[0], s.topic)
	must(t, os.WriteFile(filepath.Join(s.dir, "outbox-relay.yaml"), []byte(text), 0o600))
	return s
}

func (s *site) awaitMarked() {
	s.t.Helper()
	db := s.mysql.DB(s.t, s.name)
	sandbox.Eventually(s.t, "the rows to be marked", func() (done bool) {
		must(s.t, db.QueryRow("SELECT COUNT(*) = 0 FROM outbox WHERE status <> 'PUBLISHED'").Scan(&done))
		return done
	})
}

// wantRecords compares the topic with a list of key=value.
func (s *site) wantRecords(want string) {
	s.t.Helper()
	var got []byte
	for _, m := range consume(s.t, s.topic) {
		got = fmt.Appendf(got, "%s=%s ", m.Key, m.Value)
	}
	if string(got) != want+" " {
		s.t.Errorf("Kafka has %s, want %s", got, want)
	}
}

func (s *site) sql(statement string) {
	s.t.Helper()
	must(s.t, s.mysql.Exec(s.t.Context(), "USE "+s.name, statement))
}

// insert takes rows of (key, event type, payload).
func (s *site) insert(values string) {
	s.t.Helper()
	s.sql("INSERT INTO outbox (aggregate_id, event_type, payload) VALUES " + values)
}

func consume(t *testing.T, topic string) (all []relaytest.Message) {
	t.Helper()
	o := relaytest.ConsumeOptions{Brokers: sandbox.SharedKafka(t).Addrs(), Topics: []string{topic}}
	must(t, relaytest.Consume(t.Context(), o, func(m relaytest.Message) error {
		// Consume reuses the message's memory.
		m.Key, m.Value, m.Headers = slices.Clone(m.Key), slices.Clone(m.Value), slices.Clone(m.Headers)
		for i, h := range m.Headers {
			m.Headers[i].Value = slices.Clone(h.Value)
		}
		all = append(all, m)
		return nil
	}))
	return all
}
