package debezium_test

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// goldenConnector is the golden messages of one set of options.
type goldenConnector struct {
	name     string // of the connector, its database and its topics' prefix; it stands for "gold"
	options  map[string]string
	messages []goldenMessage
}

// goldenConnectors leaves out the rows at which Debezium fails, and those where the preset differs on purpose.
// adapt may change a message, and reports whether to keep it.
func goldenConnectors(t *testing.T, adapt func(*goldenMessage) bool) (all []*goldenConnector) {
	byOptions := map[string]*goldenConnector{}
	for _, m := range readGolden(t) {
		if m.Error != nil || find(different, m.Case) != nil || !adapt(&m) {
			continue
		}
		key := fmt.Sprint(m.Options)
		if byOptions[key] == nil {
			byOptions[key] = &goldenConnector{name: fmt.Sprintf("gold%02d", len(all)), options: m.Options}
			all = append(all, byOptions[key])
		}
		c := byOptions[key]
		if !slices.ContainsFunc(c.messages, func(other goldenMessage) bool { return other.SQL == m.SQL }) {
			c.messages = append(c.messages, m)
		}
	}
	return all
}

func (c *goldenConnector) snapshots() bool { return c.options["snapshot.mode"] == "initial" }

// exec runs statements in the connector's database, in a session like that of golden.sql.
func (c *goldenConnector) exec(t *testing.T, m *sandbox.MySQL, sql []string) {
	session := []string{"SET time_zone = '+00:00'", "SET sql_mode = CONCAT(@@sql_mode, ',NO_BACKSLASH_ESCAPES')",
		"CREATE DATABASE IF NOT EXISTS " + c.name, "USE " + c.name}
	sandbox.Require(t, m.Exec(t.Context(), append(session, sql...)...))
}

func (c *goldenConnector) insert(t *testing.T, m *sandbox.MySQL) {
	var inserts []string
	for _, message := range c.messages {
		inserts = append(inserts, message.SQL)
	}
	c.exec(t, m, inserts)
}

func (c *goldenConnector) properties(m *sandbox.MySQL, serverID int) string {
	host, port, _ := strings.Cut(m.Addr(), ":")
	settings := maps.Clone(c.options)
	maps.Copy(settings, map[string]string{
		"name": c.name, "topic.prefix": c.name, "database.include.list": c.name, "database.server.id": fmt.Sprint(serverID),
		"connector.class": "io.debezium.connector.mysql.MySqlConnector", "include.schema.changes": "false",
		"database.hostname": host, "database.port": port, "database.user": "dbz", "database.password": "dbz",
		"driver.connectionTimeZone": "UTC", "snapshot.locking.mode": "none", "connect.timeout.ms": "300000",
		"schema.history.internal":                                   "io.debezium.relational.history.MemorySchemaHistory",
		"schema.history.internal.store.only.captured.databases.ddl": "true",
		"transforms": "outbox,prefix", "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter",
		"transforms.prefix.type":  "org.apache.kafka.connect.transforms.RegexRouter",
		"transforms.prefix.regex": "(.*)", "transforms.prefix.replacement": c.name + ".$1",
	})
	var text strings.Builder
	for key, value := range settings {
		fmt.Fprintf(&text, "%s=%s\n", key, strings.ReplaceAll(value, `\`, `\\`))
	}
	return text.String()
}

var connectorName = regexp.MustCompile(`gold\d\d`)

// recordText returns what must repeat of a record.
func recordText(m relaytest.Message, timed bool) string {
	text := fmt.Sprintf("%q=%q %v %v", m.Key, m.Value, m.Key == nil, m.Value == nil)
	for _, h := range m.Headers {
		if h.Key == "__debezium.context.runId" {
			h.Value = nil
		}
		text += fmt.Sprintf(" %s:%q %v", h.Key, h.Value, h.Value == nil)
	}
	if m.Key != nil {
		text += fmt.Sprint(" partition ", m.Partition)
	}
	if timed {
		text += fmt.Sprint(" time ", m.Millis)
	}
	return m.Topic + " " + connectorName.ReplaceAllString(text, "gold")
}

// An older and a newer Debezium than the one that was recorded must publish the golden messages again.
//
//tier:slow
func TestRealDebeziumPublishesTheGoldenMessages(t *testing.T) {
	t.Parallel()
	for _, r := range releases {
		t.Run(r.version, func(t *testing.T) {
			m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Version: r.mysql})
			rows := goldenRows(t, m)
			publishGolden(t, m, r.version, goldenConnectors(t, func(g *goldenMessage) bool {
				r.adapt(g)
				return g.Shown == nil || rows[g.SQL].shows(t, *g.Shown) // see counts.unlike
			}))
		})
	}
}

func publishGolden(t *testing.T, m *sandbox.MySQL, version string, connectors []*goldenConnector) {
	k, dir := sandbox.RunKafka(t, sandbox.KafkaOptions{}), t.TempDir()
	sandbox.Require(t, m.Exec(t.Context(), "CREATE USER dbz IDENTIFIED BY 'dbz'", "GRANT ALL ON *.* TO dbz",
		"SET GLOBAL max_connections = 500", "SET GLOBAL binlog_row_metadata = FULL"))
	write := func(name, text string) string {
		sandbox.Require(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		return filepath.Join(dir, name)
	}
	want := map[string]string{}
	var files, topics []string
	for i, c := range connectors {
		c.exec(t, m, slices.DeleteFunc(statements(goldenSQL), func(s string) bool {
			uses := func(g goldenMessage) bool { return strings.Fields(g.SQL)[2] == strings.Fields(s)[2] }
			return !strings.HasPrefix(s, "CREATE TABLE") || !slices.ContainsFunc(c.messages, uses)
		}))
		if files = append(files, write(c.name, c.properties(m, 1000+i))); c.snapshots() {
			c.insert(t, m)
		}
		for _, g := range c.messages {
			r := relaytest.Message{Topic: c.name + "." + g.Topic, Partition: g.Partition, Key: g.Key, Value: g.Value}
			for _, h := range g.Headers {
				r.Headers = append(r.Headers, relaytest.Header{Key: h.Key, Value: h.Value})
			}
			if g.Timestamp != nil {
				r.Millis = *g.Timestamp
			}
			if want[recordText(r, g.Timestamp != nil)] = g.Case; !slices.Contains(topics, r.Topic) {
				topics = append(topics, r.Topic)
				sandbox.Require(t, k.CreateTopic(t.Context(), r.Topic, 3, 0, nil))
			}
		}
	}

	const text = "org.apache.kafka.connect.storage.StringConverter"
	worker := write("worker", fmt.Sprintf("bootstrap.servers=%s\nkey.converter=%s\nvalue.converter=%[2]s\n"+
		"offset.storage.file.filename=%s/offsets\nlisteners=http://127.0.0.1:0\nplugin.discovery=service_load\n",
		k.Addrs()[0], text, dir))
	cmd, err := sandbox.ConnectCommandOf(t.Context(), func(s string) { t.Log(s) }, version, worker, files[0])
	sandbox.Require(t, err)
	var log sandbox.Buffer
	cmd.Args, cmd.Env = append(cmd.Args, files[1:]...), append(cmd.Environ(), "_JAVA_OPTIONS=-XX:TieredStopAtLevel=1")
	cmd.Stdout, cmd.Stderr = &log, &log
	connect := sandbox.RunProcess(t, cmd)
	ctx, cancel := context.WithTimeout(t.Context(), 25*time.Minute)
	defer cancel()
	db := m.DB(t, "")
	err = sandbox.Poll(ctx, func() (reading bool, err error) {
		time.Sleep(time.Second)
		err = db.QueryRowContext(ctx, "SELECT COUNT(*) = ? FROM performance_schema.processlist "+
			"WHERE command LIKE 'Binlog Dump%'", len(connectors)).Scan(&reading)
		return reading || !connect.Running(), err
	})
	if err != nil || !connect.Running() {
		t.Fatalf("not all connectors read the binlog: %v\n%s", err, log.String())
	}

	rows := 0
	for _, c := range connectors {
		if rows += len(c.messages); !c.snapshots() {
			c.insert(t, m)
		}
	}
	const patience = 2 * time.Minute // a task that has failed sends no more
	idle := time.AfterFunc(patience, cancel)
	defer idle.Stop()
	received, unequal := 0, 0
	o := relaytest.ConsumeOptions{Brokers: k.Addrs(), Topics: topics, Follow: true}
	err = relaytest.Consume(ctx, o, func(r relaytest.Message) error {
		idle.Reset(patience)
		if want[recordText(r, false)] == "" && want[recordText(r, true)] == "" {
			unequal++
			t.Errorf("no golden message is %s", recordText(r, true))
		}
		delete(want, recordText(r, false))
		delete(want, recordText(r, true))
		if received++; received == rows {
			return relaytest.ErrStop
		}
		return nil
	})
	t.Logf("Debezium %s, %d connectors: %d of %d messages are as expected",
		version, len(connectors), received-unequal, rows)
	for record, name := range want {
		t.Errorf("not published: %s: %s", name, record)
	}
	if err != nil {
		t.Errorf("%v\n%s", err, log.String())
	}
}
