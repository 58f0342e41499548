package e2e_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

// outboxLayout is a table with rows, and their records as "topic key value headers".
type outboxLayout struct {
	recipe               string // its heading in docs/adopt/frameworks.md, if it has one
	table, columns, rows string
	want                 string
}

var outboxLayouts = []outboxLayout{
	{
		"Eventuate Tram", "message",
		"id VARCHAR(255) PRIMARY KEY, destination LONGTEXT, headers LONGTEXT, payload LONGTEXT, published SMALLINT DEFAULT 0",
		`('m1', 'orders', '{"PARTITION_ID":"7"}', '{"a":"b"}', 0), ('m2', 'orders', '{}', 'x', 0)`,
		`orders 7 {"payload":"{\"a\":\"b\"}","headers":{"PARTITION_ID":"7"}}; orders m2 {"payload":"x","headers":{}}`,
	}, {
		"Spring Modulith", "EVENT_PUBLICATION",
		"ID VARCHAR(36) PRIMARY KEY, LISTENER_ID VARCHAR(512), EVENT_TYPE VARCHAR(512), SERIALIZED_EVENT VARCHAR(4000)",
		`('e1', 'listener', 'shop.Events$Placed', '{"orderId":7}')`,
		`shop.Events.Placed 7 {"orderId":7} id=e1`,
	}, {
		"Laravel", "stored_events",
		"id BIGINT PRIMARY KEY, aggregate_uuid CHAR(36), event_class VARCHAR(255), event_properties JSON, meta_data JSON",
		`(1, 'u', 'App\\Events\\Placed', '{"a": 1}', '[]'), (2, NULL, 'App\\Events\\Paid', '[]', '{"user":3}')`,
		`app.events.placed u {"a": 1}; app.events.paid 2 [] user=3`,
	}, {
		"Symfony Messenger", "messenger_messages",
		"id BIGINT PRIMARY KEY, body LONGTEXT, headers LONGTEXT, queue_name VARCHAR(190), available_at DATETIME",
		`(1, '{}', '{"type":"App\\\\Placed","Content-Type":"application\\/json"}', 'outbox', '2020-01-01')`,
		`outbox 1 {} type=App\Placed Content-Type=application/json`,
	}, {
		"Watermill", "watermill_orders",
		"`offset` BIGINT PRIMARY KEY, uuid VARCHAR(36), payload JSON, metadata JSON",
		`(1, 'u1', '{}', 'null'), (2, 'u2', '1', '{"a":"b"}')`,
		`orders <nil> {}; orders <nil> 1 a=b`,
	}, {
		"Watermill's forwarder", "watermill_forwarder_topic",
		"`offset` BIGINT PRIMARY KEY, uuid VARCHAR(36), payload JSON, metadata JSON",
		`(1, 'u1', '{"destination_topic":"bills","uuid":"m1","payload":"e30=","metadata":{"a":"b"}}', '{}'),
		(2, 'u2', '{"destination_topic":"bills","uuid":"m2","payload":null,"metadata":null}', '{}')`,
		`bills <nil> {} _watermill_message_uuid=m1 a=b; bills <nil> <nil> _watermill_message_uuid=m2`,
	}, {
		"Prisma", "OutboxEvent",
		"id VARCHAR(191) PRIMARY KEY, aggregateType VARCHAR(191), aggregateId INT, eventType VARCHAR(191), payload JSON",
		`('c1', 'order', 7, 'Placed', '{}')`,
		`outbox.event.order 7 {} id=c1 event_type=Placed aggregate_type=order`,
	}, {
		"Deimos", "kafka_messages",
		"id BIGINT PRIMARY KEY, topic VARCHAR(255), message MEDIUMBLOB, `key` BLOB, partition_key VARCHAR(255)",
		`(1, 'orders', 'm', x'ff', 'p'), (2, 'orders', NULL, 'k', NULL)`,
		`orders map[base64:/w==] m partitioned by p; orders k <nil>`,
	}, {
		"", "OutboxMessages",
		"Id BINARY(16) PRIMARY KEY, Type TEXT, `the {doc}\n${env:X}` JSON, Headers TEXT, State ENUM('new', 'sent')",
		`(UNHEX(REPEAT('ab', 16)), 'Shop.Placed, Shop', '{"eventId": 1, "order_id": 7}', 'a=b', 'new')`,
		`OutboxMessages 7 {"eventId": 1, "order_id": 7} id=abababab-abab-abab-abab-abababababab ` +
			`event_type=Shop.Placed, Shop Headers=a=b`,
	},
}

// layoutSite has the tables of outboxLayouts.
type layoutSite struct {
	*e2e.Site
	url   string
	start string // the position before the rows
}

func newLayoutSite(t *testing.T, server *sandbox.MySQL) *layoutSite {
	s := &layoutSite{Site: site(t, e2e.SiteOptions{MySQL: server, NoTopics: true})}
	s.url = "mysql://" + s.Database() + "@" + server.Addr()
	create := fmt.Sprintf("GRANT SELECT ON %s.* TO %[1]s; CREATE TABLE watermill_offsets_orders (acked INT)", s.Database())
	fill := "INSERT INTO watermill_offsets_orders VALUES (1)"
	for _, l := range outboxLayouts {
		create += fmt.Sprintf("; CREATE TABLE %s (%s)", l.table, l.columns)
		fill += fmt.Sprintf("; INSERT INTO %s VALUES %s", l.table, l.rows)
	}
	sandbox.Require(t, s.ExecMany(testContext(t), create))
	start, err := s.Executed(testContext(t))
	sandbox.Require(t, err)
	s.start = start.String()
	sandbox.Require(t, s.ExecMany(testContext(t), fill))
	return s
}

// run returns a command's standard output, followed by its standard error if it was meant to fail.
func (s *layoutSite) run(t *testing.T, code int, args ...string) string {
	t.Helper()
	binary, err := sandbox.Relay(testContext(t), sandbox.Build{})
	sandbox.Require(t, err)
	var stderr strings.Builder
	cmd := exec.CommandContext(testContext(t), binary, args...)
	cmd.Dir, cmd.Env, cmd.Stderr = s.Dir, []string{"MYSQL_PASSWORD=relay"}, &stderr
	out, err := cmd.Output()
	if cmd.ProcessState.ExitCode() != code {
		t.Fatalf("%v: %v\n%s%s", args, err, out, &stderr)
	}
	if code != 0 {
		return string(out) + stderr.String()
	}
	return string(out)
}

func (s *layoutSite) wantRecords(t *testing.T, config, want string, sets ...string) {
	t.Helper()
	sandbox.Require(t, os.WriteFile(filepath.Join(s.Dir, "outbox-relay.yaml"), []byte(config), 0o600))
	args := []string{"run", "--dry-run", "--until-caught-up"}
	for _, set := range append(sets, "name="+s.Name, "source.start="+s.start, "http.address=127.0.0.1:0") {
		args = append(args, "--set", set)
	}
	var records []string
	for line := range strings.Lines(s.run(t, 0, args...)) {
		var r struct {
			Topic, Key, Value any
			PartitionKey      string `json:"partition_key"`
			Headers           [][2]string
		}
		sandbox.Require(t, json.Unmarshal([]byte(line), &r))
		text := fmt.Sprintf("%v %v %v", r.Topic, r.Key, r.Value)
		for _, h := range r.Headers {
			repeatsID := h[0] == router.RowIDHeader && slices.Contains(r.Headers, [2]string{"id", h[1]})
			if h[0] != router.PositionHeader && !repeatsID {
				text += " " + h[0] + "=" + h[1]
			}
		}
		if r.PartitionKey != "" {
			text += " partitioned by " + r.PartitionKey
		}
		records = append(records, text)
	}
	if got := strings.Join(records, "; "); got != want {
		t.Errorf("%s\n got %s\nwant %s", config, got, want)
	}
}

// wantInitWorks runs what init proposes for the whole database.
func (s *layoutSite) wantInitWorks(t *testing.T) {
	var want []string
	for _, l := range outboxLayouts {
		want = append(want, l.want)
	}
	config := s.run(t, 0, "init", s.Database()+".%", "--mysql", s.url, "--set=source.start="+s.start,
		"--set=source.mode=binlog") // Symfony's table can delay rows, so init would ask for the mode
	t.Log(config)
	s.wantRecords(t, config, strings.Join(want, "; "))
}

func TestFrameworkRecipes(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/adopt/frameworks.md")
	sandbox.Require(t, err)
	servers := map[string]func(sandbox.TB) *sandbox.MySQL{
		"MySQL": sandbox.SharedMySQL, "MariaDB": sandbox.MariaDB11.Shared,
	}
	for name, server := range servers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newLayoutSite(t, server(t))
			s.wantInitWorks(t)
			for _, l := range outboxLayouts {
				if l.recipe == "" {
					continue
				}
				_, recipe, _ := strings.Cut(string(page), "\n## "+l.recipe+"\n")
				_, recipe, _ = strings.Cut(recipe, "```yaml\n")
				recipe, _, _ = strings.Cut(recipe, "```")
				recipe = strings.Replace(recipe, "watermill_%", "watermill_o%", 1) // not the forwarder's table
				s.wantRecords(t, strings.Replace(recipe, "app.", s.Database()+".", 1), l.want,
					"source.address="+s.url, "source.password=relay", "kafka.brokers=127.0.0.1:9092")
			}
		})
	}
}

func TestInitWithoutGTIDs(t *testing.T) {
	t.Parallel()
	newLayoutSite(t, sandbox.MySQLNoGTIDs.Shared(t)).wantInitWorks(t)
}

func TestInitWithoutABinlog(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.MySQLNoBinlog.Shared(t))
	markable := map[string]string{
		"message": "mark", "OutboxMessages": "mark", "messenger_messages": "delete", "kafka_messages": "delete",
	}
	for _, l := range outboxLayouts {
		args, action := []string{"init", s.Database() + "." + l.table, "--mysql", s.url}, markable[l.table]
		if action == "" {
			out := s.run(t, 1, args...)
			sandbox.Require(t, s.ExecMany(testContext(t), out[strings.LastIndex(out, "ALTER TABLE"):]))
			action = "mark"
		}
		config := s.run(t, 0, args...)
		if s.wantRecords(t, config, l.want); !strings.Contains(config, "action: "+action) {
			t.Errorf("want action %s in\n%s", action, config)
		}
	}
}

func TestInitPollsInInsertOrderAndSparesOtherQueues(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.SharedMySQL(t))
	const columns = "id CHAR(36) PRIMARY KEY, payload TEXT, published_at DATETIME"
	sandbox.Require(t, s.ExecMany(testContext(t), `CREATE TABLE timed (`+columns+`, createdAt DATETIME(3));
		CREATE TABLE counted (`+columns+`, n SERIAL);
		INSERT INTO timed VALUES ('b', '1', NULL, '2020-01-01'), ('a', '2', NULL, '2020-01-02');
		INSERT INTO counted (id, payload) VALUES ('b', '1'), ('a', '2');
		REPLACE INTO messenger_messages VALUES (1, 'event', '[]', 'shop_outbox', '2020-01-01'),
			(2, 'job', '[]', 'default', '2020-01-01'), (3, 'old', '[]', 'outbox_failed', '2020-01-01')`))
	propose := func(code int, table string) string {
		return s.run(t, code, "init", s.Database()+"."+table, "--mysql", s.url, pollMode)
	}
	s.wantRecords(t, propose(0, "timed"), "timed b 1 id=b; timed a 2 id=a")
	s.wantRecords(t, propose(0, "counted"), "counted b 1 id=b; counted a 2 id=a")
	s.wantRecords(t, propose(0, "messenger_messages"), "shop_outbox 1 event")
	sandbox.Require(t, s.ExecMany(testContext(t), "DELETE FROM messenger_messages WHERE id = 1"))
	if out := propose(1, "messenger_messages"); !strings.Contains(out, `have ["default" "outbox_failed"]`) {
		t.Error(out)
	}
}

func TestInitExplainsFailuresAndHidesPasswords(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.SharedMySQL(t))
	for table, want := range map[string]string{
		"absent": "does not exist", "orders": "no column looks like a payload", "%offsets%": "none of the 1 matching",
	} {
		if out := s.run(t, 1, "init", s.Database()+"."+table, "--mysql", s.url); !strings.Contains(out, want) {
			t.Errorf("%s: %s", table, out)
		}
	}
	s.run(t, 1, "init", s.Database()+".message", s.Database()+".misspelt%", "--mysql", s.url)
	if out := s.run(t, 0, "init", s.Database()+".water%", "--mysql", s.url); !strings.Contains(out, "offsets_orders") {
		t.Errorf("a table is left out silently:\n%s", out)
	}
	s.run(t, 64, "init", "--mysql", s.url)
	s.run(t, 64, "init", "a.b")
	out := s.run(t, 0, "init", s.Database()+".message", "--mysql", strings.Replace(s.url, "@", ":relay@", 1),
		"--set", "kafka.sasl.mechanism=plain", "--set", "kafka.sasl.user=u", "--set", "kafka.sasl.password=private")
	if strings.Contains(out, "private") || strings.Contains(out, ":relay") ||
		strings.Count(out, `password: "${env:`) != 2 {
		t.Error(out)
	}
}
